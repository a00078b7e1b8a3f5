#!/usr/bin/env bash
# The job "check", which runs before each install, upgrade and rollback. It fails if the new values would lose voters,
# keys, passwords or certificates. Nothing has been changed at that point.
#
# The new values are in the variables of templates/jobs.yaml. The old values are in /chart, which is still the ConfigMap
# of the last change. The script asks the nodes only about what shrinks, so that an upgrade can fix a cluster that is
# down. It is part of the job's command, in which Kubernetes would replace two dollar signs by one.
set -euo pipefail
first=${SETS%% *}
read -ra sets < <(echo "$SETS")
tool="kubectl -n $NAMESPACE exec $first-0 -- quorate"

refuse() { echo "refused, and nothing was changed: $*" >&2; exit 1; }

# deployed NAME DEFAULT     Prints a value of the deployed release, or DEFAULT before the first.
deployed() { cat "/chart/deployed-$1" 2>/dev/null || echo "$2"; }

# would_replace FILE HASH     Whether FILE exists, and the change would put something else in its place.
would_replace() { [ -n "$2" ] && [ -e "$1" ] && [ "$(sha256sum <"$1" | cut -c1-64)" != "$2" ]; }

host() { echo "$1-$(($2 - 1)).$first.$NAMESPACE.svc"; }
addresses() { for id in $(seq "$NODES"); do echo "$(host "$1" "$id"):7101"; done | paste -sd,; }

has_data() {
  for set in "${sets[@]}"; do
    for id in $(seq "$NODES"); do
      [[ $(curl --silent --max-time 2 "http://$(host "$set" "$id"):7301/readyz") != *"phase running"* ]] || return 0
    done
  done
  return 1
}

cannot_ask() {
  refuse "$1 needs an answer from the cluster, and the line above says why there is none. Fix that in an upgrade of" \
    "its own. If the release has never had data, uninstall it and delete its volumes instead"
}

# A running node keeps its old users if the new ones are invalid, but it would not start again.
users=$(cat /secrets/users/users.acl 2>/dev/null || echo "${USERS:-#}")
said=$(quorate serve --check --id 1 --data-dir /none --cluster-name check --cluster 1=127.0.0.1:1/127.0.0.1:2 --aclfile <(echo "$users") 2>&1) ||
  [[ $said != *--aclfile:* ]] || refuse "the users are invalid: ${said#*, }"

# A tool that cannot read the cluster generates new Secrets each time that it renders the chart, and a rollback brings
# old ones back.
if would_replace /secrets/users/admin-password "${NEW_PASSWORD_HASH:-}"; then
  refuse "all passwords would be replaced. Set usersSecret=$USERS_SECRET to keep them"
fi
if would_replace /secrets/client/ca.crt "${NEW_CA_HASH:-}"; then
  refuse "the CAs would be replaced. Set tls.source=secrets to keep them"
fi
[ -e /chart/admin.toml ] || exit 0

if [[ $TLS_SOURCE = cert-manager && $(deployed tls-source cert-manager) != cert-manager ]]; then
  refuse "new CAs at once would cut the nodes off from each other. Set tls.source=secrets, and replace the CAs in" \
    "the three steps of the manual's page on security"
fi

if [[ $(deployed users-secret "$USERS_SECRET") != "$USERS_SECRET" && $(deployed nodes "$NODES") -lt $NODES ]]; then
  refuse "new nodes cannot be added while the others have different passwords. Change usersSecret first, and nodes afterwards"
fi

if [ -n "$RESTORE_FROM" ]; then
  # Pods that are down may have data too. Only a release that began with a restore can be waiting for the right name,
  # and restore.sh refuses a volume that has another backup.
  before=$(deployed restore-from "$RESTORE_FROM")
  if [ "$before" != "$RESTORE_FROM" ] && { [ -z "$before" ] || has_data; }; then
    refuse "this release may have data already, which restoreFrom does not replace. Restore into a new release"
  fi
  if [ "$(deployed groups ${#sets[@]})" -lt ${#sets[@]} ] && has_data; then
    refuse "a new group would start from the old backup. Remove restoreFrom"
  fi
fi

if [[ $(deployed groups 101) -gt ${#sets[@]} || ($MODE != cluster && $(deployed mode cluster) = cluster) ]]; then
  layout=$(quorate shard status --brief) || cannot_ask "checking groups and mode"
  while read -r number node _; do
    node=${node%%.*}
    [[ -z $node || " $SETS " = *" ${node%-*} "* ]] ||
      refuse "${node%-*} is still a group. Run '$tool shard remove $number' first"
  done < <(echo "$layout")
  [[ $MODE = cluster || -z $layout ]] || refuse "a cluster with shards needs mode=cluster"
fi

for set in "${sets[@]:0:$(deployed groups 1)}"; do
  if [ "$(deployed nodes "$(grep -o :7101 /chart/admin.toml | wc -l)")" -gt "$NODES" ]; then
    id=$(quorate member list --json --connect "$(addresses "$set")" | jq -s 'map(select(.role != "applicant").id) | max') ||
      cannot_ask "going down to $NODES nodes"
    [ "$id" -le "$NODES" ] ||
      refuse "node $id is still a member. Run '$tool member remove $id --connect $(host "$set" 1):7101' first"
  fi
  # Pods may be unable to start because they ask for too much memory, so no answer is no obstacle. The job "apply"
  # checks again before it lowers maxmemory.
  if [ "$(deployed maxmemory-mib 1000000000)" -gt "$MAXMEMORY_MIB" ]; then
    bytes=$({ quorate status --json --connect "$(addresses "$set")" || true; } | jq -s 'map(.data_bytes) | max // 0')
    [ $((bytes >> 20)) -le "$MAXMEMORY_MIB" ] ||
      refuse "$set has more than $MAXMEMORY_MIB MiB of data. Delete keys first, or keep its memory"
  fi
done
