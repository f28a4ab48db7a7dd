#!/bin/sh
# Usage: daily.sh backup DIR FLAG...
# Runs that `agora` command whenever DIR has no backup from the last 24 hours. So a failed or missed backup is made
# up for, and restarts do not push older ones out.

# A shell runs a trap at once only while it is in `wait`.
trap 'kill $!; wait; exit' TERM
while true; do
    if [ ! -d "$2" ] || [ -z "$(find "$2" -name 'agora-*Z.bak' -mmin -1440)" ]; then
        agora "$@" &
        wait
    fi
    sleep 600 &
    wait
done
