#!/bin/sh
# Runs a command with a loopback interface of its own, and no other network. Needs `ip`.
#
# Tests that run side by side need this: otherwise one test can take the port of a node that another has just killed.
[ "$(id -u)" = 0 ] || user=--map-root-user
exec unshare ${user:-} --net sh -c 'ip link set lo up && exec "$@"' sh "$@"
