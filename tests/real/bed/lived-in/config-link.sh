#!/bin/bash
# /etc/postgresql is a link to a directory that the owner keeps under version control.
mkdir -p /srv/config/postgresql
ln -s /srv/config/postgresql /etc/postgresql
