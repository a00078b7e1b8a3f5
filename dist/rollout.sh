#!/bin/sh
# Restarts the pods of kubernetes.yaml, so that they take a changed image or template.
# A pod is deleted only while all others are ready. Otherwise the script stops, and can be run again.
#
# usage: dist/rollout.sh [NAMESPACE [STATEFULSET]]     (prod q)
set -eu
namespace=${1:-prod} name=${2:-q}
k() { kubectl --namespace "$namespace" "$@"; }

# The pods go by their numbers, because a selector would overlook one that is missing.
replicas=$(k get statefulset "$name" -o 'jsonpath={.spec.replicas}')
numbers=$(seq $((replicas - 1)) -1 0)
ready() { k wait --for=create "pod/$name-$1" --timeout=1m && k wait --for=condition=Ready "pod/$name-$1" --timeout=10m; }

for n in $numbers; do
  for other in $numbers; do [ "$other" = "$n" ] || ready "$other"; done
  k delete "pod/$name-$n"
  ready "$n"
done
