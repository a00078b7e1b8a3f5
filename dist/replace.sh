#!/bin/sh
# Gives a pod of the chart, whose volume is lost or damaged, a new one, and makes it a voter again.
# It deletes nothing unless a majority without that pod takes writes. It can be repeated.
#
# usage: dist/replace.sh [--dry-run] NAMESPACE POD     --dry-run only says what would be deleted
set -eu
is_dry_run=
if [ "${1:-}" = --dry-run ]; then is_dry_run=yes; shift; fi
[ $# = 2 ] || { echo "usage: replace.sh [--dry-run] NAMESPACE POD; nothing was changed" >&2; exit 2; }
namespace=$1 pod=$2
set=${pod%-*} number=${pod##*-}
k() { kubectl --namespace "$namespace" "$@"; }

domain=$(k get statefulset "$set" -o 'jsonpath={.spec.serviceName}').$namespace.svc
replicas=$(k get statefulset "$set" -o 'jsonpath={.spec.replicas}')
[ "$number" -lt "$replicas" ] || { echo "$set has no pod $pod" >&2; exit 2; }
ready=$(k get pods -l "quorate/group=$set" \
  -o 'jsonpath={range .items[*]}{.metadata.name} {.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}' | sed -n 's/ True$//p')
others=$(echo "$ready" | grep -vx "$pod" || true)
if [ $((2 * $(echo "$others" | wc -w))) -le "$replicas" ]; then
  echo "too few other pods of $set are ready, so the volume of $pod may be needed; nothing was changed" >&2
  exit 3
fi
helper=$(echo "$others" | head -n 1)
quorate() { k exec "$helper" -- quorate "$@" --connect "$helper.$domain:7101"; }

id=$((number + 1))
member=$id=$pod.$domain:7201/$pod.$domain:7101

# The first line counts the keys that the others have. An older image lacks --dry-run, which is no obstacle.
quorate member replace "$member" --dry-run 2>/dev/null | head -n 1
if echo "$ready" | grep -qx "$pod"; then
  is_lost= plan="$pod is ready, and keeps its volume"
else
  is_lost=yes plan="$pod is not ready: node $id is to be removed, and the volume data-$pod deleted"
fi
echo "$plan"
[ -z "$is_dry_run" ] || { echo "nothing was changed"; exit 0; }

state="no volume was deleted"
trap '[ $? = 0 ] || echo "not finished: $state; repeat this command" >&2' EXIT
if [ -n "$is_lost" ]; then
  quorate member remove "$id"
  state="node $id was removed, and its volume may be deleted"
  k delete "pvc/data-$pod" "pod/$pod" --ignore-not-found
  state="node $id was removed, and its volume was deleted"
fi
quorate member replace "$member" --timeout-ms 3600000
[ -z "$is_lost" ] || echo "$pod has a new volume, and is a voter"
