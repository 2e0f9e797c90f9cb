#!/usr/bin/python3 -ISB
import os, sys
sys.path.insert(0, os.path.realpath("/usr/lib/tuchanka/node/"))  # resolved once, so that a process never mixes versions
from tuchanka.node.main import run_program
run_program("role-check")
