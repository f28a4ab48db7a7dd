#!/bin/sh
# Usage: issue.sh DIR NAME...
# Issues or renews certificates. DIR/NAME holds only what that process may read.
set -eu
cd "$1"
shift
for name; do
    case $name in
    buyer-* | seller-*) role=frontend ;;
    *) role=${name%-*} ;;
    esac
    agora cert "$name" --role "$role" --host "$name" --host localhost --host 127.0.0.1 --tls ca
    mkdir -p "$name"
    cp ca/ca.pem "ca/$name.pem" "ca/$name.key" "$name"
done
