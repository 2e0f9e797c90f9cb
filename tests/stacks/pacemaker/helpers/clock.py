"""A clock for helpers in Perl that the test owns: it is paused until something says that time has passed."""

from pathlib import Path

# Loaded before the program, which then takes this for the clock that never goes back.
MODULE = """package Clock;
use Time::HiRes ();
no warnings 'redefine';
*Time::HiRes::clock_gettime = sub {
    open my $file, '<', '{clock}' or return 1000;
    return 1000 + ( readline($file) // 0 );
};
1;
"""
# A deadline of the machine's clock that a program sets itself has no place beside it.
TIMEOUT = '#!/bin/sh\nshift 2\nexec "$@"\n'


def own_clock(folder: Path) -> dict[str, str]:
    """Return the environment in which ``echo SECONDS > FOLDER/clock`` says how much time has passed.

    The folder has to come first in the program's ``PATH``.
    """
    (folder / "Clock.pm").write_text(MODULE.replace("{clock}", str(folder / "clock")))
    (folder / "timeout").write_text(TIMEOUT)
    (folder / "timeout").chmod(0o755)
    return {"PERL5OPT": f"-I{folder} -MClock"}
