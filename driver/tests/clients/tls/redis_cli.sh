# redis-cli, as tls.py wants it.
set -eu
cluster=$([ "$1" = plain ] || echo -c)
set -- $cluster -u "$2" --cacert "$3" ${4:+--cert "$4" --key "$5"}
redis-cli "$@" -x set key >/dev/null
redis-cli "$@" get key
