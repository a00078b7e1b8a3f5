#!/usr/bin/env bash
# The jobs "join" and "apply". Both can be repeated, and can run at the same time. templates/jobs.yaml explains their
# order, and has their variables.
#
#   join    gets all pods ready: it founds new groups, replaces outdated pods that do not work, and adds new nodes to their groups
#   apply   does the same, then restarts the other outdated pods, sets limits and priorities, and adds new groups
set -euo pipefail
job=$1 account=/var/run/secrets/kubernetes.io/serviceaccount first=${SETS%% *} ids=$(seq "$NODES")

core=api/v1/namespaces/$NAMESPACE sets=apis/apps/v1/namespaces/$NAMESPACE/statefulsets

fail() { echo "$*" >&2; exit 1; }

# api PATH [FLAGS OF CURL]
api() {
  curl --silent --fail --max-time 30 --cacert $account/ca.crt --header @<(echo "Authorization: Bearer $(<$account/token)") \
    "https://kubernetes.default.svc/$1" "${@:2}"
}

# holds PATH CONDITION
holds() { [ "$(api "$1" | jq "$2")" = true ]; }

# Sets $revision to that of the pods which $set wants. Fails unless $set has this job's values. Helm leaves the jobs of
# a failed upgrade running, and they must not fight the next upgrade, so a job ends once its values are gone.
is_current() {
  local found
  if ! found=$(api "$sets/$set"); then
    [ $((SECONDS - current_at)) -lt 300 ] || fail "the StatefulSet $set cannot be read"
    return 1
  fi
  if [ "$(echo "$found" | jq -r '.metadata.annotations["quorate/change"]')" != "$CHANGE" ]; then
    [ $((SECONDS - current_at)) -ge 60 ] || return 1
    echo "$set has other values than this job, which therefore ends" >&2
    [ "$job" = join ]
    exit
  fi
  current_at=$SECONDS
  revision=$(echo "$found" | jq -e 'select(.status.observedGeneration == .metadata.generation).status.updateRevision')
}
current_at=0

# patiently WHAT COMMAND…     "join" never gives up, because no tool would start it again.
patiently() {
  local end=$((SECONDS + 1800))
  echo "waiting until $1"
  until is_current && "${@:2}" >/dev/null; do
    [[ $job = join || $SECONDS -lt $end ]] || fail "gave up after 30 minutes; fix that, and repeat the upgrade"
    sleep 1
  done
}

# The functions from here on concern the group $set. The node with the id 1 is the pod 0.
pod() { echo "$set-$(($1 - 1))"; }
host() { echo "$(pod "$1").$first.$NAMESPACE.svc"; }
addresses() { for id in $ids; do echo "$(host "$id"):7101"; done | paste -sd,; }
group() { quorate "$@" --connect "$(addresses)"; }

# Also sets $ready_at to the time at which a pod was last seen ready.
is_ready() {
  holds "$core/pods/$(pod "$1")" \
    '.metadata.deletionTimestamp == null and any(.status.conditions[]?; .type == "Ready" and .status == "True")' &&
    curl --silent --fail --max-time 2 "http://$(host "$1"):7301/readyz" >/dev/null && ready_at=$SECONDS
}

# outdated_uid ID [CONDITION]     Prints the pod's uid if it is outdated, and not being deleted already. A deletion
# names that uid, so that it cannot hit the successor of a pod which the other job has just replaced.
outdated_uid() {
  api "$core/pods/$(pod "$1")" | jq -e "select(${2:-true}).metadata |
    select(.deletionTimestamp == null and .labels[\"controller-revision-hash\"] != $revision).uid"
}

# An eviction also respects the disruption budget, so it does not coincide with the drain of a machine.
evict_if_outdated() {
  local uid other
  uid=$(outdated_uid "$1") || return 0
  for other in $ids; do [ "$other" = "$1" ] || is_ready "$other" || return 0; done
  api "$core/pods/$(pod "$1")/eviction" --json "{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\",
    \"metadata\": {\"name\": \"$(pod "$1")\"}, \"deleteOptions\": {\"preconditions\": {\"uid\": $uid}}}" || true
}

# A pod that does not run has no vote to lose, and the new values may be its cure. The same goes for all pods of a
# group in which none has been ready for a minute.
delete_broken_pods() {
  local id uid broken='any(.status.containerStatuses[]?; .name == "quorate" and .state.running) | not'
  for id in $ids; do ! is_ready "$id" || break; done
  [ $((SECONDS - ready_at)) -lt 60 ] || broken=true
  for id in $ids; do
    if uid=$(outdated_uid "$id" "$broken"); then
      api "$core/pods/$(pod "$id")" --request DELETE --json "{\"preconditions\": {\"uid\": $uid}}" || true
    fi
  done
}

# A ready pod is a member, so no login is needed for it. That matters after a change of usersSecret, when the pods
# refuse this job's password until they have restarted.
try_to_add() {
  is_ready "$1" && return
  delete_broken_pods
  evict_if_outdated "$1"
  group member add "$1=$(host "$1"):7201/$(host "$1"):7101" && newcomers+=("$1")
}

try_to_start() { is_ready "$1" || { delete_broken_pods; evict_if_outdated "$1"; false; }; }
try_to_promote() { try_to_start "$1" && [[ $(group member list 2>&1) = *WRONGPASS* ]] || group member promote "$1"; }

try_to_renew() {
  delete_broken_pods
  evict_if_outdated "$1"
  holds "$core/pods/$(pod "$1")" ".metadata.labels[\"controller-revision-hash\"] == $revision" && is_ready "$1"
}

# A group is founded once for each StatefulSet, and a ConfigMap records that. So a later job founds no empty cluster
# after all volumes are lost. Tools that only render the chart cannot tell an installation from an upgrade.
try_to_found() {
  local uid record id is_running=
  uid=$(api "$sets/$set" | jq -e .metadata.uid) && record=$(api "$core/configmaps/$first-founded") || return 1
  [ "$(echo "$record" | jq ".data[\"$set\"]")" != "$uid" ] || return 0
  for id in $ids; do ! is_ready "$id" || is_running=yes; done
  [ -n "$is_running" ] || group init --timeout-ms 5000 || { delete_broken_pods; return 1; }
  api "$core/configmaps/$first-founded" --request PATCH --header 'Content-Type: application/merge-patch+json' \
    --data "{\"data\": {\"$set\": $uid}}"
}

join_group() {
  newcomers=() ready_at=$SECONDS
  patiently "$set is founded" try_to_found
  for id in $ids; do patiently "$(pod "$id") is a member" try_to_add "$id"; done
  for id in "${newcomers[@]}"; do patiently "$(pod "$id") has a vote" try_to_promote "$id"; done
  for id in $ids; do patiently "$(pod "$id") is ready" try_to_start "$id"; done
}

renew_group() {
  # A restart must not take away the only voter of a group that the job "join" is still completing.
  for id in $ids; do patiently "$(pod "$id") has a vote" try_to_promote "$id"; done
  for id in $ids; do
    patiently "$(pod "$id") has the new values; it restarts only while the others are ready" try_to_renew "$id"
  done
  # A changed Secret can take a minute to reach the pods, so the first command that needs a login waits too.
  for id in $ids; do patiently "$(pod "$id") has a vote" group member promote "$id"; done
  [ "$ZONES" = "{}" ] || for id in $ids; do
    machine=$(api "$core/pods/$(pod "$id")" | jq -r .spec.nodeName)
    group member priority "$id" "$(api "api/v1/nodes/$machine" | jq "${ZONES}[.metadata.labels[\"topology.kubernetes.io/zone\"]] // 1")"
  done
}

# Sets $bytes to the size of the group's data. Fails if no node says.
read_bytes() { bytes=$({ group status --json || true; } | jq -se 'map(.data_bytes) | max'); }

# With an eviction policy, a maxmemory below the size of the data would delete keys.
check_memory() {
  patiently "$set says how much data it has" read_bytes
  [[ $((bytes >> 20)) -le $MAXMEMORY_MIB || $(group config) =~ maxmemory=$((MAXMEMORY_MIB << 20))($|[^0-9]) ]] ||
    fail "$set has more than $MAXMEMORY_MIB MiB of data, so maxmemory was not changed. Give it more memory, or delete keys"
}

# Sets $layout to the groups of the cluster, which is empty if it has no shards. Fails if the cluster does not say.
read_layout() {
  layout=$(quorate shard status --brief 2>&1) && return
  case $layout in
    *"slots are moving"*) ;;
    # The first group is new, or has lost its table. In the second case the others call it, and `shard create` refuses.
    *"has no slot table"*) layout= ;;
    *) echo "$layout" >&2; return 1 ;;
  esac
}

add_groups() {
  set=$first
  patiently "the cluster says whether it has shards" read_layout
  if [ -z "$layout" ]; then
    patiently "$set says how much data it has" read_bytes
    [ "$bytes" = 0 ] || quorate shard create "$(addresses)" --dry-run ||
      fail "fix that, or accept it by 'quorate shard create $(host 1):7101 --yes', and repeat the upgrade"
    quorate shard create "$(addresses)" --yes
  fi
  for set in ${SETS#"$first"}; do quorate shard add "$(addresses)"; done
  patiently "the cluster lists its groups" read_layout
  # Only an unfinished plan or a group without slots is a reason to move any.
  if [[ $layout$'\n' = *$':7101\n'* || $layout = *"slots are moving"* ]]; then quorate shard balance; fi
}

# restore.sh never overwrites a node's data. So success would be a lie if the volume is from an earlier release.
check_restore() {
  local volume release
  volume=$(api "$core/persistentvolumeclaims/data-$first-0" | jq '.metadata.creationTimestamp | fromdate')
  release=$(api "$core/configmaps/$first" | jq '.metadata.creationTimestamp | fromdate')
  [ $((volume + 2)) -ge "$release" ] ||
    fail "the volumes are from an earlier release, and restoreFrom does not replace their data. To keep that data," \
      "remove restoreFrom. To restore the backup, use a release of another name"
}

join() { for set in $SETS; do join_group; done; }

apply() {
  restored=()
  for set in $SETS; do
    join_group
    renew_group
    check_memory
    if [[ -n $RESTORE_FROM && $(group health 2>&1) = *"shard repair"* ]]; then restored+=("$(addresses)"); fi
  done
  [ -z "$RESTORE_FROM" ] || check_restore
  [ ${#restored[@]} = 0 ] || quorate shard repair "${restored[@]}"
  quorate config "maxmemory=${MAXMEMORY_MIB}mb" "maxmemory-policy=$POLICY" ||
    fail "maxmemory is not set everywhere. If an earlier release on these volumes had more groups, set that number again"
  [ "$SETS" = "$first" ] || add_groups
}

"$job"
