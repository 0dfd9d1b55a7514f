# shellcheck shell=sh disable=SC2154 # api.sh sets statefulset_path.
# Changes the StatefulSet's update strategy to OnDelete, which restarts no pod.

manager=cairn-update-strategy

# patch JSON_PATCH
patch() {
    request "$statefulset_path?fieldManager=$manager" --request PATCH \
        --header 'Content-Type: application/json-patch+json' --data "$1"
}

if ! response=$(patch '[{"op": "replace", "path": "/spec/updateStrategy", "value": {"type": "OnDelete"}}]'); then
    printf '%s\n' "Cannot change the update strategy of $STATEFULSET: $response"
    exit 1
fi

# Leave Helm as the field's only owner. Otherwise a rollback to a chart without the rollout pod would keep OnDelete,
# and nothing would update the storage pods. A JSON patch can find the entry only by its index.
for index in $(seq 0 20); do
    entry="/metadata/managedFields/$index"
    patch '[{"op": "test", "path": "'"$entry"'/manager", "value": "'"$manager"'"},
        {"op": "remove", "path": "'"$entry"'"}]' >/dev/null && break
done
echo "The update strategy of $STATEFULSET is OnDelete."
