"""Runs the program from its folder: ``python3 -I FOLDER``."""

from tuchanka.stacks.pacemaker.pair.keeper import main

raise SystemExit(main())
