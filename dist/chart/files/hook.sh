#!/usr/bin/env bash
# The jobs of the chart, which can be repeated. templates/hooks.yaml has their variables.
#
#   check   fails if the new values would drop voters or keys. It also guards `helm rollback`, which renders nothing
#   apply   adds new nodes, restarts outdated pods, sets limits and priorities, and adds new groups
set -euo pipefail
account=/var/run/secrets/kubernetes.io/serviceaccount
space=$(<$account/namespace) first=${SETS%% *} ids=$(seq "$NODES")
pods=api/v1/namespaces/$space/pods sets=apis/apps/v1/namespaces/$space/statefulsets

fail() { echo "$*" >&2; exit 1; }

# api PATH [FLAGS OF CURL]
api() {
  curl --silent --fail --max-time 30 --cacert $account/ca.crt --header @<(echo "Authorization: Bearer $(<$account/token)") \
    "https://kubernetes.default.svc/$1" "${@:2}"
}

# holds PATH CONDITION
holds() { [ "$(api "$1" | jq "$2")" = true ]; }

# patiently WHAT COMMAND…
patiently() {
  local end=$((SECONDS + 1800))
  echo "waiting until $1"
  until "${@:2}" >/dev/null; do
    [ $SECONDS -lt $end ] || fail "gave up after 30 minutes; mend that, and repeat the upgrade"
    sleep 1
  done
}

# These concern the group $set. The node with the id 1 is the pod 0.
pod() { echo "$set-$(($1 - 1))"; }
host() { echo "$(pod "$1").$first.$space.svc"; }
addresses() { for id in $ids; do echo "$(host "$id"):7101"; done | paste -sd,; }
group() { quorate "$@" --connect "$(addresses)"; }
is_ready() {
  holds "$pods/$(pod "$1")" '.metadata.deletionTimestamp == null and any(.status.conditions[]?; .type == "Ready" and .status == "True")' &&
    curl --silent --fail --max-time 2 "http://$(host "$1"):7301/readyz"
}
is_outdated() { holds "$pods/$(pod "$1")" ".metadata.labels[\"controller-revision-hash\"] != $revision"; }
is_renewed() { ! is_outdated "$1" && is_ready "$1"; }

# An eviction also respects the disruption budget, so it does not coincide with the drain of a machine.
evict() {
  for other in $ids; do [ "$other" = "$1" ] || is_ready "$other" || return; done
  api "$pods/$(pod "$1")/eviction" --json "{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$(pod "$1")\"}}"
}

renew_group() {
  patiently "Kubernetes has seen $set" holds "$sets/$set" '.status.observedGeneration == .metadata.generation'
  revision=$(api "$sets/$set" | jq .status.updateRevision)
  for id in $ids; do
    # A pod that does not run has no vote to lose, and the new values may be its cure.
    if is_outdated "$id" && holds "$pods/$(pod "$id")" '.status.containerStatuses[0].state.running == null'; then
      api "$pods/$(pod "$id")" --request DELETE >/dev/null
    fi
  done
  for id in $ids; do
    patiently "$(pod "$id") is a member" group member add "$id=$(host "$id"):7201/$(host "$id"):7101"
    patiently "it has a vote" group member promote "$id"
  done
  # The others would wait for a pod that is not ready, so that comes first.
  for id in $(for id in $ids; do is_ready "$id" >/dev/null || echo "$id"; done) $ids; do
    if is_outdated "$id"; then patiently "the others are ready, and $(pod "$id") may restart" evict "$id"; fi
    patiently "$(pod "$id") is ready" is_renewed "$id"
  done
  [ "$ZONES" = "{}" ] || for id in $ids; do
    machine=$(api "$pods/$(pod "$id")" | jq -r .spec.nodeName)
    group member priority "$id" "$(api "api/v1/nodes/$machine" | jq "${ZONES}[.metadata.labels[\"topology.kubernetes.io/zone\"]] // 1")"
  done
}

join_groups() {
  set=$first
  # If the first group has only lost its table, the others call it, and `shard create` refuses.
  if [ -n "$(quorate shard status --brief)" ]; then
    echo "the cluster has shards already"
  else
    [ "$(group status --json | jq -s 'map(.data_bytes) | max')" = 0 ] || quorate shard create "$(addresses)" --dry-run ||
      fail "mend that, or accept it by 'quorate shard create $(host 1):7101 --yes', and repeat the upgrade"
    quorate shard create "$(addresses)" --yes
  fi
  for set in ${SETS#"$first"}; do quorate shard add "$(addresses)"; done
  # Only a group without slots is a reason to move any.
  if ! layout=$(quorate shard status --brief) || grep -q ':7101$' <<<"$layout"; then quorate shard balance; fi
}

apply() {
  restored=()
  for set in $SETS; do
    renew_group
    if [[ -n $RESTORES && $(group health 2>&1) = *"shard repair"* ]]; then restored+=("$(addresses)"); fi
  done
  [ ${#restored[@]} = 0 ] || quorate shard repair "${restored[@]}"
  quorate config "maxmemory=${MAXMEMORY_MIB}mb" "maxmemory-policy=$POLICY"
  [ "$SETS" = "$first" ] || join_groups
}

# Asks the nodes only about what shrinks, so that an upgrade can mend a cluster that is down.
check() {
  # After a resize of the volumes, there is no StatefulSet to say what was before.
  before=$(api "$sets/$first") || before={}
  exceeds() { [ "$(jq "$1 // infinite | tonumber > $2" <<<"$before")" = true ]; }
  if exceeds '.metadata.annotations["quorate/groups"]' "$(wc -w <<<"$SETS")"; then
    quorate shard status --brief | while read -r number node _; do
      node=${node%%.*}
      [[ " $SETS " = *" ${node%-*} "* ]] || fail "${node%-*} is still a group: run 'quorate shard remove $number'"
    done
  fi
  [ "$MODE" = cluster ] || [ -z "$(quorate shard status --brief)" ] || fail "a cluster with shards needs mode=cluster"
  for set in $SETS; do
    [ "$set" = "$first" ] || api "$sets/$set" >/dev/null || continue
    if exceeds .spec.replicas "$NODES"; then
      id=$(group member list --json | jq -s 'map(select(.role != "applicant").id) | max')
      [ "$id" -le "$NODES" ] || fail "run 'quorate member remove $id --connect $(host 1):7101' first"
    fi
    if exceeds '.metadata.annotations["quorate/maxmemory"]' "$MAXMEMORY_MIB"; then
      bytes=$(group status --json | jq -s 'map(.data_bytes) | max')
      [ $((bytes >> 20)) -le "$MAXMEMORY_MIB" ] || fail "$set has more than $MAXMEMORY_MIB MiB of data: delete keys first"
    fi
  done
}

"$1"
