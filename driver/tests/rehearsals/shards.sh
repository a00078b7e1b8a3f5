# Causes the disasters of shards.md in three groups of one node, and checks that the page's commands repair them.
start() {   # PORT [FLAGS]
  port=$1; shift
  quorate serve --id 1 --data-dir "data-$port" --cluster-name "$port" --cluster "1=127.0.0.1:$((port + 1))/127.0.0.1:$port" "$@" &
  echo $! >"pid-$port"
  until quorate status --connect "127.0.0.1:$port" >/dev/null 2>&1; do sleep 0.2; done
}
stop() { kill "$(cat "pid-$1")"; wait "$(cat "pid-$1")"; }

start 27101; start 27111 --sharded yes; start 27121 --sharded yes
first=127.0.0.1:27101 second=127.0.0.1:27111 third=127.0.0.1:27121
quorate config maxmemory=1gb --connect $first
quorate put greeting hello --connect $first

# NEXT BLOCK
quorate shard remove 1 --connect $first
stop 27111
quorate get greeting --connect $first

# Group 0 is restored from a backup that was saved before `greeting` moved, and then drops its kept keys.
quorate put greeting newer --connect $first
stop 27101; rm -r data-27101
quorate snapshot restore night.backup --into data-27101 --id 1 --peer 127.0.0.1:27102 --client $first
start 27101
# NEXT BLOCK
test "$(quorate get greeting --connect $first)" = newer   # it had moved to group 2
# NEXT BLOCK

# A group that answers with an error is not given up.
echo 'user default on >other ~* &* +@all' >other.acl
stop 27121; export QUORATE_PASSWORD=other; start 27121 --aclfile other.acl; unset QUORATE_PASSWORD
quorate shard repair --accept-loss=2 --connect $first || test $? = 2
stop 27121; start 27121

# Group 2 is lost, and comes back after it was given up.
stop 27121
quorate shard repair --dry-run --connect $first || test $? = 2
# NEXT BLOCK
start 27121
# NEXT BLOCK
stop 27121
test "$(quorate get greeting --connect $first)" = newer

# Group 3 loses its disk, and runs again.
rm -r data-27121; start 27121 --sharded yes
quorate shard add $third --connect $first; quorate shard move 0-99 --to 3 --connect $first
stop 27121; rm -r data-27121; start 27121 --sharded yes               # the disaster

quorate shard status --connect $first || test $? = 3
quorate shard repair --accept-loss=3 --connect $first
quorate shard add $third --connect $first
quorate shard balance --connect $first
