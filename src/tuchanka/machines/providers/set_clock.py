"""Sets the clock of the machine that it runs on: ``step SECONDS``, ``skew PPM``, ``set TIME`` (seconds since 1970).

It is sent to the machine as it is, and imports nothing of the program. Source: adjtimex(2).
"""

import ctypes
import os
import sys
import time

ADJ_FREQUENCY, ADJ_TICK = 0x0002, 0x4000
TICK_US = 10_000  # as long as a tick is, a hundred of them a second
PPM_PER_TICK_US = 100


class Timex(ctypes.Structure):
    """The beginning of the kernel's ``struct timex``, and room for the rest."""

    _fields_ = (
        ("modes", ctypes.c_uint),
        ("offset", ctypes.c_long),
        ("freq", ctypes.c_long),
        ("maxerror", ctypes.c_long),
        ("esterror", ctypes.c_long),
        ("status", ctypes.c_int),
        ("constant", ctypes.c_long),
        ("precision", ctypes.c_long),
        ("tolerance", ctypes.c_long),
        ("seconds", ctypes.c_long),
        ("microseconds", ctypes.c_long),
        ("tick", ctypes.c_long),
        ("rest", ctypes.c_long * 32),
    )


def run_faster(ppm: int) -> None:
    """Let the clock run faster by so many millionths; whole hundreds, which is what the length of a tick can say."""
    wanted = Timex(modes=ADJ_FREQUENCY | ADJ_TICK, freq=0, tick=TICK_US + ppm // PPM_PER_TICK_US)
    if ctypes.CDLL(None, use_errno=True).adjtimex(ctypes.byref(wanted)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def main(verb: str, value: str) -> None:
    """Do what the arguments say."""
    match verb:
        case "step":
            time.clock_settime(time.CLOCK_REALTIME, time.time() + float(value))
        case "skew":
            run_faster(int(value))
        case "set":
            run_faster(0)
            time.clock_settime(time.CLOCK_REALTIME, float(value))
        case _:
            sys.exit(f"{verb}: not 'step', 'skew' or 'set'")


if __name__ == "__main__":
    main(*sys.argv[1:])
