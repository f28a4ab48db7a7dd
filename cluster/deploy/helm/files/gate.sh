#!/bin/sh
# The init container of every server. restore.sh sets RESTORING, fills the volume through this container, and then
# deletes the pod.
set -eu
if [ -n "${RESTORING:-}" ]; then
    echo "held until restore.sh has finished; if it was interrupted, run it again"
    trap 'exit 1' TERM
    sleep infinity &
    wait
    exit 1
fi
exec sh "$(dirname "$0")/check-volume.sh" "$POD_NAME"
