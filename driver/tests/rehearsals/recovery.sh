# Causes the accidents of recovery.md, and checks that the page's commands undo them.
n1=1=127.0.0.1:7201/127.0.0.1:7101 n2=2=127.0.0.1:7202/127.0.0.1:7102 n3=3=127.0.0.1:7203/127.0.0.1:7103
all=127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103
export QUORATE_CONNECT=127.0.0.1:7101
printf 'cluster-name = "shop"\ncluster = "%s"\nhistory-seconds = 3600\n' $n1,$n2,$n3 > quorate.toml
start() { quorate serve --config quorate.toml --id $1 --data-dir d$1 --listen-http $2 2>> node$1.log & }
start1() { start 1 127.0.0.1:7301; one=$!; }
start2() { start 2 127.0.0.1:7302; two=$!; }
start3() { start 3 127.0.0.1:7303; three=$!; }
ready() { until curl -sf http://$1/readyz; do sleep 0.1; done; }
start1; start2; start3; ready 127.0.0.1:7301
echo 'may-found = "no"' >> quorate.toml
quorate put greeting hello

# A lost node.
kill -9 $three; wait $three || rm -r d3
{
# NEXT BLOCK
} & replacing=$!
while quorate member list | grep -q :7203; do sleep 0.1; done
start3; wait $replacing; ready 127.0.0.1:7303

# A lost majority.
kill $one $two $three; wait
rm -r d2 d3
# NEXT BLOCK
start1; ready 127.0.0.1:7301
test "$(quorate get greeting)" = hello
start2; start3
until quorate member list | grep -c voter | grep -qx 3; do sleep 0.1; done

# Old nodes return: node 1 is recovered while nodes 2 and 3 keep their directories.
kill $one $two $three; wait
mv d1 old1; quorate recover --data-dir old1 --into d1 --yes
start1; ready 127.0.0.1:7301; start2; start3; ready 127.0.0.1:7302
quorate put stray yes --connect 127.0.0.1:7102
quorate status --connect $all || test $? = 3
kill $two $three; wait $two $three
mv d2 old2; start2; quorate member replace $n2
mv d3 old3; start3; quorate member replace $n3
# NEXT BLOCK
test "$(quorate get stray)" = yes
quorate status --connect $all

# After a mistake.
redis-cli -p 7101 flushall
until grep 'audit: applied' node3.log; do sleep 0.1; done
kill $three; wait $three
# NEXT BLOCK
start3; ready 127.0.0.1:7303
test "$(quorate get greeting)" = hello
