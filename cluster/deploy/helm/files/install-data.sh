#!/bin/sh
# Usage: install-data.sh VOLUME NAME < NAME.tar.gz
# Replaces a stopped process's directory, and keeps the previous one beside it.
set -eu
cd "$1"
name=$2
# No process starts while this directory exists.
mkdir -p .restoring
rm -rf ".restoring/$name"
# gzip detects a truncated stream, which tar alone may not.
tar -xzf - -C .restoring "$name"
if [ -e "$name" ]; then
    mv -T "$name" "$name.before-restore-$(date -u +%Y%m%dT%H%M%SZ)"
fi
mv -T ".restoring/$name" "$name"
sync -f .
rmdir .restoring
echo "$name: restored"
