#!/usr/bin/env bash
# Installs or updates weir and the sample function, with images that are built from this checkout, and builds bin/weir.
# make kube-install runs it; docs/reference/kubernetes.md lists the variables.
set -euo pipefail
cd "$(dirname "$0")/.."

: "${HELM:?run make kube-install}" "${GO:?run make kube-install}" "${LDFLAGS:?run make kube-install}"
SAMPLE=${SAMPLE:-yes} TIMEOUT=${TIMEOUT:-3m}

fail() { echo "error: $*" >&2 && exit 1; }

# not_ready WHAT LABEL shows the pods with that label, and exits.
not_ready() {
  kubectl --namespace "$NAMESPACE" get pods --selector "$2" >&2 || true
  fail "$1. If pods are listed above, this says why they do not start: kubectl --namespace $NAMESPACE describe pods --selector $2"
}

# Succeeds if the name hello is free, or belongs to an earlier sample.
may_deploy_sample() {
  local objects image
  objects=$(kubectl --namespace "$NAMESPACE" get deployment,service hello --ignore-not-found -o name) || exit
  [ -n "$objects" ] || return 0
  image=$(kubectl --namespace "$NAMESPACE" get deployment hello --ignore-not-found -o 'jsonpath={.spec.template.spec.containers[*].image}') || exit
  [[ $image =~ ^ghcr\.io/weir-run/hello:|/hello:dev-[0-9a-f]{12}$ ]]
}

[[ $SAMPLE = yes || $SAMPLE = no ]] || fail "SAMPLE is $SAMPLE, want yes or no"
command -v "$HELM" >/dev/null || fail "$HELM is not installed"
images=$(deploy/images.sh -unique)
read -r prefix tag <<<"$images"
NAMESPACE=${NAMESPACE:-$(kubectl config view --minify -o 'jsonpath={..namespace}')}
NAMESPACE=${NAMESPACE:-default}

helm=("$HELM" upgrade --install weir ./chart --namespace "$NAMESPACE" --reset-then-reuse-values --wait --timeout "$TIMEOUT"
  --set-string "image.repository=$prefix/weir,image.tag=$tag")
# Users who may not create namespaces can still install into one that exists.
if [[ $(kubectl get namespace "$NAMESPACE" 2>&1) = *NotFound* ]]; then helm+=(--create-namespace); fi
[ -z "${SET:-}" ] || helm+=(--set "$SET")
[ -z "${VALUES:-}" ] || helm+=(--values "$VALUES")
echo "Installing weir into the namespace $NAMESPACE."
"${helm[@]}" || not_ready "helm has failed" app.kubernetes.io/instance=weir

CGO_ENABLED=0 "$GO" build -trimpath -ldflags "$LDFLAGS" -o bin/weir ./cmd/weir
cat <<END

With SET=services.enabled=true, this lets any Deployment scale to zero:

  kubectl --namespace $NAMESPACE get deployment,service NAME -o yaml | bin/weir inject${REGISTRY:+ --image $prefix/fwatchdog:$tag} | kubectl apply -f -
END

[ "$SAMPLE" = yes ] || exit 0
echo
if ! may_deploy_sample; then
  echo "weir is ready. The sample was not deployed, because $NAMESPACE has another Deployment or Service called hello."
  exit 0
fi
sed "s|image: ghcr.io/weir-run/hello:.*|image: $prefix/hello:$tag|" deploy/function.yaml | kubectl --namespace "$NAMESPACE" apply -f -
kubectl --namespace "$NAMESPACE" rollout status deployment/hello --timeout "$TIMEOUT" || not_ready "the sample does not start" app=hello
port=$(kubectl --namespace "$NAMESPACE" get service weir -o 'jsonpath={.spec.ports[0].port}')
cat <<END

weir and the sample are ready. Call it:

  kubectl --namespace $NAMESPACE port-forward svc/weir 8080:$port &
  curl --retry 9 --retry-connrefused localhost:8080/function/hello
END
