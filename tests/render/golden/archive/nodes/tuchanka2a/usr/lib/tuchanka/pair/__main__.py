#!/usr/bin/python3 -ISB
import os, sys
if sys.version_info < (3, 11):  # a newer Python stands beside the system's
    newer = [path for path in map("/usr/bin/python3.{}".format, (12, 11)) if os.path.exists(path)]
    if newer:
        os.execv(newer[0], [newer[0], *open("/proc/self/cmdline", "rb").read().split(bytes(1))[1:-1]])
sys.path.insert(0, os.path.realpath("/usr/lib/tuchanka/node/"))  # resolved once, so that a process never mixes versions
from tuchanka.node.main import run_program
run_program("pair")
