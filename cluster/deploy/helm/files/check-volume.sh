#!/bin/sh
# Usage: check-volume.sh NAME
# Refuses a volume whose data is not where the process looks for it, because the process would start empty.
set -eu
name=$1 volume=/var/lib/agora

refuse() {
    echo "$name does not start: $1. Its files belong directly in $volume/$name; restore.sh puts them there." >&2
    exit 1
}

[ ! -e "$volume/.restoring" ] || refuse "a restore was interrupted, and must be repeated"
[ ! -e "$volume/$name/$name" ] || refuse "found $volume/$name/$name"
if [ -d "$volume/$name" ] && [ -n "$(ls -A "$volume/$name")" ]; then
    exit 0
fi
for entry in "$volume"/*; do
    case ${entry##*/} in
    # NAME.* was set aside on purpose.
    "*" | lost+found | "$name" | "$name".*) ;;
    *) refuse "it has no data, but its volume holds $entry" ;;
    esac
done
