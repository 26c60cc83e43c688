#!/usr/bin/env bash
# Tries the Helm chart, as root: broker/package/helm-trial.sh PROGRAM_OR_PACKAGE
#
# A real API server admits it under the policy `restricted`, and the real controller makes its pods and claims. No kubelet runs: podman
# plays those pods, and this script calls their probes and hooks. All is in a temporary folder and in namespaces that end with the trial.
set -euo pipefail
if [ $# != 1 ] || [ ! -f "$1" ] || [ "$(id -u)" != 0 ]; then sed -n '2,5s/^# \{0,1\}//p' "$0" >&2; exit 2; fi

here=$(dirname "$(readlink -f "$0")")
# shellcheck source=broker/package/trial/podman.sh
. "$here/trial/podman.sh"
begin_trial "$1"
cd "$work"
servers=()
trap 'end_containers; kill -9 "${servers[@]}"' EXIT
export KUBECONFIG=$work/kubeconfig HOME=$work
nodes=trial-coreline-nodes.streams.svc.cluster.local

start_control_plane() {
  openssl genrsa -out accounts.key 2048 2>/dev/null
  local token
  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" >tokens.csv
  etcd --data-dir etcd >etcd.log 2>&1 &
  servers+=($!)
  kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none \
    --cert-dir certificates --token-auth-file tokens.csv --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer trial \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key >api.log 2>&1 &
  servers+=($!)
  {
    kubectl config set-cluster trial --server https://127.0.0.1:6443 --certificate-authority "$work/certificates/apiserver.crt"
    kubectl config set-credentials admin --token "$token"
    kubectl config set-context trial --cluster trial --user admin --namespace streams
    kubectl config use-context trial
  } >/dev/null
  expect '^ok$' kubectl get --raw /readyz
  kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
    --controllers statefulset,serviceaccount,disruption,garbagecollector >controllers.log 2>&1 &
  servers+=($!)
  disown -a
}

address() { echo "10.89.7.$((10 + $1))"; }
in_pod() { podman exec "trial-coreline-$1-coreline" "${@:2}"; }
of_pod() { kubectl get pod "trial-coreline-$1" -o json | jq -r ".spec.containers[0] | $2"; }
probe() { curl --silent --fail --noproxy '*' --max-time 5 "http://$(address "$1"):$(of_pod "$1" ".$2.httpGet | \"\\(.port)\\(.path)\"")"; }

# Runs a pod as the API server has it. podman lacks the name service of Kubernetes, and would run the probes with curl, publish the ports,
# give all pods the same empty folder, and not know their addresses.
play() {
  local aliases
  aliases=$(for n in 0 1 2 3; do jq -n --arg ip "$(address $n)" --arg name "trial-coreline-$n.$nodes" '{$ip, hostnames: [$name]}'; done | jq -s .)
  kubectl get configmap trial-coreline -o yaml >settings.yaml
  kubectl get pod "trial-coreline-$1" -o json |
    jq --argjson aliases "$aliases" --arg tmp "tmp-$1" --arg ip "$(address "$1")" '.spec.hostAliases = $aliases | .spec.restartPolicy = "Never"
      | del(.spec.containers[0] | .startupProbe, .livenessProbe, .ports)
      | (.spec.containers[0].env[] | select(.name == "POD_IP")) |= {name, value: $ip}
      | (.spec.volumes[], .spec.containers[0].volumeMounts[] | select(.name == "tmp")).name = $tmp' >pod.json
  podman --log-level error kube play --quiet --network pods --ip "$(address "$1")" --configmap settings.yaml pod.json >/dev/null
}

# As the kubelet stops a pod: the hook, then SIGTERM.
stop() {
  local hook
  mapfile -t hook < <(of_pod "$1" '.lifecycle.preStop.exec.command[]')
  in_pod "$1" "${hook[@]}"
  podman stop --time 60 "trial-coreline-$1-coreline" >/dev/null
  expect '^0$' podman wait "trial-coreline-$1-coreline" >/dev/null
  podman pod rm --force --time 0 "trial-coreline-$1" >/dev/null
}

# No change of `replicas` may need a restart of a pod.
scale() {
  local revision
  revision=$(kubectl get statefulset trial-coreline -o 'jsonpath={.status.updateRevision}')
  helm upgrade trial "$here/helm" --reuse-values --set "replicas=$1" >/dev/null
  expect "^$1 $revision\$" kubectl get statefulset trial-coreline -o 'jsonpath={.status.replicas} {.status.updateRevision}'
}

decommission() { # pod
  in_pod 0 coreline cluster decommission $(($1 + 1)) --wait
  expect '^0$' podman wait "trial-coreline-$1-coreline" >/dev/null
  podman start "trial-coreline-$1-coreline" >/dev/null
  expect 'is decommissioned: lower replicas' podman logs "trial-coreline-$1-coreline"
  podman pod rm --force --time 0 "trial-coreline-$1" >/dev/null
  podman volume rm --force "tmp-$1" >/dev/null
}

report_ready() { # pod, True or False
  kubectl patch pod "trial-coreline-$1" --subresource status --patch "status: {conditions: [{type: Ready, status: '$2'}]}" >/dev/null
}

render() { helm template "$here/helm" --values <(echo "$1") "${@:2}"; }

echo "== settings are text, secrets are apart, and nothing is overridden without a word"
expect '"balance.mode" = "off"' render 'settings: {balance.mode: off}'
expect '"a" = "9223372036854775807"' render 'settings: {a: 9223372036854775807}'
expect '"super.users" = "User:a;User:b"' render 'settings: {super.users: ["User:a", "User:b"]}'
expect '"log.retention.hours" = "720"' render 'settings: {log.retention.hours: 24}' --set settings.log.retention.hours=720
expect 'broker.rack has two values' render 'settings: {broker.rack: a}' --set settings.broker.rack=b
expect 'overridden by KAFKA_SHARDS.*node.id follows' render '{settings: {shards: 1, node.id: 1}, env: [{name: KAFKA_SHARDS, value: "2"}]}'
expect '"log.cleanup.policy" = ""' render 'settings: {log.cleanup.policy: []}'
expect 'broker.rack: write it in quotes.*ssl.key.password: write.*node.id follows' render 'settings: {broker.rack: 1.10, ssl.key.password: 1, node.id: 1}'
expect 'two values for KAFKA_SHARDS' render 'env: [{name: KAFKA_CFG_SHARDS, value: "1"}, {name: KAFKA_SHARDS, value: "2"}]'
expect 'kafka-9094, port: 9094' render 'settings: {listeners: "SASL_SSL://:9094"}' --show-only templates/services.yaml
expect 'give all pods one address' render 'settings: {advertised.listeners: "a:1"}'
expect '"KAFKA_SSL_KEY_PASSWORD": "aHVudGVyMg=="' render 'settings: {ssl.key.password: hunter2}'
if render 'settings: {ssl.key.password: hunter2}' | grep hunter2; then exit 1; fi
expect 'join: ""' render '{replicas: 1, settings: {listeners: "SASL_SSL://:9094"}}'
expect 'port: 9094' render 'settings: {listeners: "SASL_SSL://:9094"}' --show-only templates/network-policy.yaml

echo "== $(helm version --short) and $(kube-apiserver --version): the policy admits the pods, and refuses a careless one"
helm lint --strict --quiet "$here/helm"
expect 'replica.* not allowed' helm template "$here/helm" --set replica=3
start_control_plane
kubectl create namespace streams
kubectl label namespace streams pod-security.kubernetes.io/{enforce,warn}=restricted
expect 'violates PodSecurity' kubectl run other --image none
helm install trial "$here/helm" --set image.tag=latest,replicas=1,settings.num.partitions=6,resources.limits.cpu=1,resources.requests.cpu=1
expect 'trial-coreline-0' kubectl get pods
expect 'trial-coreline' kubectl get networkpolicy

echo "== one pod grows to three, with fixed ids and an address each"
build_image
podman network create --subnet 10.89.7.0/24 --disable-dns pods >/dev/null
{ cat /etc/hosts; for n in 0 1 2 3; do echo "$(address $n) trial-coreline-$n.$nodes"; done; } >hosts
mount --bind hosts /etc/hosts
play 0
expect '^ready' probe 0 readinessProbe
in_pod 0 coreline topic create numbers
send "$(address 0)" 1 1000
scale 3
expect 'data-trial-coreline-2' kubectl get persistentvolumeclaims
expect '^3 1$' kubectl get poddisruptionbudget trial-coreline -o 'jsonpath={.status.expectedPods} {.spec.maxUnavailable}'
for n in 1 2; do play $n; done
for n in 0 1 2; do
  expect '^ready' probe $n readinessProbe
  expect '^ok' probe $n livenessProbe
  expect "broker $((n + 1)) at trial-coreline-$n.$nodes:9092" kcat -b "$(address 0)" -L
done
expect '^CapEff:.0+$' in_pod 0 cat /proc/1/status
expect 'with 6 partitions' kcat -b "$(address 0)" -L -t numbers
in_pod 0 coreline topic replicas --all 3 --wait

echo "== each pod is drained, replaced and resumed"
for n in 2 1 0; do
  expect '^healthy: 3 brokers' in_pod $n coreline cluster health
  stop $n
  send "$(address $(((n + 1) % 3)))" $(((3 - n) * 1000 + 1)) $(((4 - n) * 1000))
  play $n
  expect '^ready' probe $n readinessProbe
  expect '^0$' in_pod $n sh -c 'coreline cluster nodes >/tmp/nodes && grep -c drained /tmp/nodes'
done
has "$(address 0)" 4000

echo "== an operator's drain outlasts a restart"
expect '^healthy: 3 brokers' in_pod 1 coreline cluster health
in_pod 1 coreline cluster drain 2
stop 1
play 1
expect '^ready' probe 1 readinessProbe
in_pod 1 test ! -e /var/lib/coreline/drained-for-a-stop
expect 'node 2 is drained' in_pod 1 coreline cluster health
in_pod 1 coreline cluster resume 2

echo "== a fourth node joins, leaves, and joins again on its old volume"
scale 4
play 3
expect '^healthy: 4 brokers' in_pod 3 coreline cluster health
in_pod 0 coreline cluster balance --wait
decommission 3
scale 3
scale 4
play 3
expect '^healthy: 4 brokers' in_pod 3 coreline cluster health
send "$(address 3)" 4001 5000

echo "== four pods shrink to one, but only after their nodes have left"
for n in 2 3; do report_ready $n True; done
expect 'nodes 4, 3 still serve' helm upgrade trial "$here/helm" --reuse-values --set replicas=1
for n in 2 3; do report_ready $n False; done
in_pod 0 coreline topic replicas --all 1 --execute --wait
for n in 3 2 1; do decommission $n; done
scale 1
stop 0
play 0
expect '^healthy: 1 broker' in_pod 0 coreline cluster health
has "$(address 0)" 5000
helm uninstall trial
expect 'data-trial-coreline-3' kubectl get persistentvolumeclaims

echo "== a single node, with another user id"
podman pod rm --all --force --time 0 >/dev/null
podman volume rm --all >/dev/null
expect 'No resources found' kubectl get pods
helm install trial "$here/helm" --set image.tag=latest,replicas=1,user=12345 >/dev/null
expect 'trial-coreline-0' kubectl get pods
play 0
expect '^ready' probe 0 readinessProbe
send "$(address 0)" 1 100
stop 0
play 0
expect '^ready' probe 0 readinessProbe
has "$(address 0)" 100
echo "all of it worked"
