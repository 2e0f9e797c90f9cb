#!/bin/bash
# The user postgres exists before any package: with another uid on each server, and its home elsewhere.
number=$(hostname -I | sed 's/ .*//; s/.*\.//')
groupadd --gid "$((5000 + number))" postgres
useradd --uid "$((5000 + number))" --gid postgres --create-home --home-dir /home/postgres --shell /bin/bash postgres
