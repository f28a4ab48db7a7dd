#!/usr/bin/env bash
# Replaces the cluster's data with a backup: a file, or - for standard input.
# Nothing stops until the backup has loaded. After an interruption, run it again.
set -euo pipefail

fail() {
    echo "$1" >&2
    exit 2
}

[ $# = 1 ] || fail "usage: $0 FILE|-"
if [ "$1" != - ]; then
    [[ -r $1 && ! -d $1 ]] || fail "can't read $1"
    exec <"$1"
fi
# Each `docker compose run` would consume standard input.
exec 3<&0 </dev/null
cd "$(dirname "$0")"
config=/etc/agora/cluster.toml staging=/var/lib/agora/.restore

# Usage: in_service SERVICE PROGRAM ARGUMENT...
in_service() { docker compose run --rm -T --no-deps --entrypoint "$2" "$1" "${@:3}"; }

# One run writes all directories, because a group's members record each other's disk ids.
echo "Loading the backup"
# With its dependency, since a new host has no certificates yet.
docker compose run --rm -T --entrypoint rm admin -rf $staging
in_service admin agora restore - --data $staging --config $config <&3 >/dev/null
members=$(in_service admin find $staging -mindepth 1 -maxdepth 1 -type d -printf '%f\n')

echo "Stopping the servers"
trap 'echo "The restore is incomplete: run it again." >&2' EXIT
docker compose stop
# Keeps a member with the previous data from starting beside restored ones.
for member in $members; do
    in_service "$member" mkdir -p /var/lib/agora/.restoring
done
for member in $members; do
    # Without the subshell, a signal between the pipeline's two forks would leave bash waiting for a writer with no reader.
    (in_service admin tar -czf - -C $staging "$member" |
        in_service "$member" sh /etc/agora/install-data.sh /var/lib/agora "$member")
done
trap - EXIT

echo "Starting the servers"
in_service admin rm -rf $staging
docker compose up --wait
in_service admin agora audit --config $config
