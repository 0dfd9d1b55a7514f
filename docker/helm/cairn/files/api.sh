# shellcheck shell=sh
# Requests to the Kubernetes API from a pod. The chart puts this file in front of each script that needs it.
# Cairn's image has curl, but neither kubectl nor a JSON parser.
set -u

account=/var/run/secrets/kubernetes.io/serviceaccount
case $KUBERNETES_SERVICE_HOST in
    *:*) server="https://[$KUBERNETES_SERVICE_HOST]:$KUBERNETES_SERVICE_PORT" ;;
    *) server="https://$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT" ;;
esac
# shellcheck disable=SC2034 # The scripts use it.
statefulset_path="/apis/apps/v1/namespaces/$NAMESPACE/statefulsets/$STATEFULSET"

# request PATH [CURL_OPTION...]: prints the response as compact JSON, and fails unless its status is 2xx.
request() {
    url="$server$1"
    shift
    # The token rotates, so it is read each time. Standard input keeps it out of the process list.
    printf 'Authorization: Bearer %s\n' "$(cat "$account/token")" |
        curl --silent --show-error --fail-with-body --max-time 30 --noproxy '*' --cacert "$account/ca.crt" \
            --user-agent cairn-chart --header @- "$@" "$url" 2>&1
}

# field NAME JSON: prints the first number or simple string with this key.
field() {
    printf '%s\n' "$2" | grep -o "\"$1\":\"\{0,1\}[[:alnum:].-]*" | sed -n '1s/.*[:"]//p'
}
