#!/bin/sh
# Gives a pod of the chart, whose volume is lost or damaged, a new one, and makes it a voter again.
# It deletes nothing unless a majority without that pod takes writes. It can be repeated.
#
# usage: dist/replace.sh NAMESPACE POD
set -eu
namespace=${1:?usage: replace.sh NAMESPACE POD} pod=${2:?usage: replace.sh NAMESPACE POD}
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

if ! echo "$ready" | grep -qx "$pod"; then
  quorate member remove $((number + 1))
  k delete "pvc/data-$pod" "pod/$pod" --ignore-not-found
fi
quorate member replace "$((number + 1))=$pod.$domain:7201/$pod.$domain:7101" --timeout-ms 3600000
