# shellcheck shell=sh disable=SC2153,SC2154 # The pod sets STATEFULSET, and api.sh sets statefulset_path.
# Replaces outdated storage pods one at a time, and keeps /tmp/complete while all are up to date and ready.
#
# It evicts pods instead of deleting them. The API server checks the disruption budget as part of each eviction, so
# it refuses one that this script chose just before another pod went down.

status=""

# report MESSAGE: logs a change of status.
report() {
    [ "$1" = "$status" ] || printf '%s\n' "$1"
    status=$1
}

# evict NAME UID: the UID protects a replacement with the same name.
evict() {
    if response=$(request "/api/v1/namespaces/$NAMESPACE/pods/$1/eviction" \
        --header 'Content-Type: application/json' --data '{"apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"name": "'"$1"'"}, "deleteOptions": {"preconditions": {"uid": "'"$2"'"}}}'); then
        report "Evicted $1 to update it."
    else
        report "Cannot evict $1 yet: $response"
    fi
}

# Evicts at most one pod. Succeeds only if the rollout is complete.
advance_rollout() {
    if ! statefulset=$(request "$statefulset_path"); then
        report "Cannot read the StatefulSet $STATEFULSET: $statefulset"
        return 1
    fi
    revision=$(field updateRevision "$statefulset")
    if [ -z "$revision" ] || [ "$(field observedGeneration "$statefulset")" != "$(field generation "$statefulset")" ]; then
        report "Waiting for Kubernetes to process the change to $STATEFULSET."
        return 1
    fi
    replicas=$(field replicas "$statefulset")
    updated=$(field updatedReplicas "$statefulset")
    ready=$(field readyReplicas "$statefulset")
    if [ "${updated:-0}" = "$replicas" ] && [ "${ready:-0}" = "$replicas" ]; then
        report "All $replicas storage pods are up to date and ready."
        return 0
    fi

    # Unlike the disruption budget, this count honors minReadySeconds.
    available=$(field availableReplicas "$statefulset")
    ordinal=$replicas
    while [ "$ordinal" -gt 0 ]; do
        ordinal=$((ordinal - 1))
        name="$STATEFULSET-$ordinal"
        if ! pod=$(request "/api/v1/namespaces/$NAMESPACE/pods/$name"); then
            report "Cannot read the pod $name: $pod"
            return 1
        fi
        [ "$(field controller-revision-hash "$pod")" != "$revision" ] || continue
        [ -z "$(field deletionTimestamp "$pod")" ] || continue
        # A pod that is down goes first, because the update may be what repairs it.
        if [ "$available" = "$replicas" ] || ! printf '%s\n' "$pod" | grep -q '"type":"Ready"[^}]*"status":"True"'; then
            evict "$name" "$(field uid "$pod")"
            return 1
        fi
    done
    report "Waiting for storage pods: ${available:-0} of $replicas are available, and ${updated:-0} are up to date."
    return 1
}

# Process 1 of a container ignores a signal that it does not handle.
trap 'exit 0' TERM
while true; do
    if advance_rollout; then
        touch /tmp/complete
    else
        rm -f /tmp/complete
    fi
    sleep 5 &
    wait $!
done
