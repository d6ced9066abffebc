/**
 * The scenarios for the Kubernetes sections of the guides in docs/deploy.
 *
 * A client in a second namespace writes and holds a lock throughout. An upgrade from the last
 * release and ten rolling restarts must cost it no call or lock. Replacing a lost volume, and
 * growing to five nodes and back, must lose no acknowledged write. The check also restores a backup
 * from a mock S3 server, and runs three embedded nodes.
 */
import { createSecret, fromManual, type Scenario, type Step, step } from "../deployment/steps.ts";

const guide = (place: string, block?: number): Step => fromManual(`deploy/${place}`, block);

/** Runs a step in the folder that has the last release's manifests. */
const withLastRelease = ({ title, commands }: Step): Step =>
  step(`${title}, with the last release`, `cd old\n${commands}\ncd ..`);

/** Runs a step as a job with its own process group, and writes its output to `file`. */
const inOtherTerminal = ({ title, commands }: Step, file: string): Step =>
  step(title, `set -m\n(${commands}) > ${file} 2>&1 &\nset +m`);

/** Deletes the namespaces that a scenario has created, and shows their logs if it has failed. */
export const cleanup = `created=
  close_terminals() { for job in $(jobs -pr); do kill -- -$job; done; }
  finish() {
    local status=$?
    set +e
    close_terminals
    for name in $created; do
      [ $status = 0 ] || {
        kubectl --namespace $name get pods
        kubectl --namespace $name logs --selector app --prefix --tail 8 --ignore-errors
      }
      kubectl delete namespace $name --wait=false
    done
    exit $status
  }
  trap finish EXIT`;

const setUp = step(
  "create the namespaces",
  `for name in $NAMESPACE $APP_NAMESPACE; do
    kubectl create namespace $name
    created="$created $name"
    eventually default kubectl --namespace $name get serviceaccount default
  done
  restrict() { kubectl label namespace $1 pod-security.kubernetes.io/enforce=restricted; }
  restrict $APP_NAMESPACE
  boat() { kubectl exec rusty-boat-1 -- rusty-boat "$@"; }
  # Usage: request NAMESPACE POD PATH
  request() {
    kubectl --namespace $1 exec $2 -- node --eval \\
      "fetch('http://localhost:3000$3').then((response) => response.text()).then(console.log)"
  }
  audit() { request $APP_NAMESPACE writer /\${1:-}; }
  # Waits until a StatefulSet has three ready pods, none of which is terminating.
  settle() {
    local states='{.items[*].status.containerStatuses[0].ready}{.items[*].metadata.deletionTimestamp}'
    until [ "$(kubectl get pods --selector app=$1 --output jsonpath="$states")" = "true true true" ]; do sleep 2; done
  }
  # Usage: lose_volume STATEFULSET. Afterward, the disruption budget must protect the other pods.
  lose_volume() {
    kubectl delete persistentvolumeclaim data-$1-2 --wait=false
    kubectl delete pod $1-2
    eventually Running kubectl get pod $1-2 --output jsonpath='{.status.phase}'
    if kubectl wait pod/$1-2 --for condition=Ready --timeout 20s; then echo "$1-2 is ready without its data"; exit 1; fi
    prints 0 kubectl get poddisruptionbudget $1 --output jsonpath='{.status.disruptionsAllowed}'
  }`,
);

const auditStep = (title: string, expected: string): Step =>
  step(
    title,
    `settle rusty-boat
    result=$(audit)
    kubectl --namespace $APP_NAMESPACE logs writer
    echo "$result"
    prints "${expected}" echo "$result"`,
  );

const nothingFailed = auditStep(
  "the client has lost no call, lock or write",
  "missing=0 failed-calls=0 lost-locks=0",
);
const noWriteLost = auditStep("no acknowledged write is lost", "missing=0");

const installation: readonly Step[] = [
  step(
    "start an S3 server",
    `kubectl create -f bucket.json
    printf '%s\\n' TARGET=s3://bucket/boat S3_ENDPOINT=http://bucket:3000 S3_ACCESS_KEY_ID=id S3_SECRET_ACCESS_KEY=key > old/backup.env`,
  ),
  withLastRelease(createSecret),
  withLastRelease(guide("kubernetes.md", 0)),
  withLastRelease(guide("backup.md#With Kubernetes")),
  guide("kubernetes.md#Connecting an application"),
  step(
    "start a client that writes and holds a lock",
    `kubectl --namespace $APP_NAMESPACE create -f writer.json
    kubectl --namespace $APP_NAMESPACE wait pods --all --for condition=Ready --timeout 2m
    prints "visit 1" request $APP_NAMESPACE deployment/app /
    kubectl rollout status deployment/rusty-boat-backup --timeout 2m`,
  ),
];

const upgrade: readonly Step[] = [
  step(
    "apply the new manifests, at the restricted Pod Security level",
    `restrict $NAMESPACE
    kubectl apply --validate=strict --warnings-as-errors -f docs/deploy/kubernetes.yaml -f docs/deploy/kubernetes-backup.yaml`,
  ),
  guide("kubernetes-maintenance.md#Upgrading", 0),
  step(
    "all pods run the new image",
    `settle rusty-boat
    prints 3 kubectl get statefulset rusty-boat --output jsonpath='{.status.updatedReplicas}'
    kubectl rollout status deployment/rusty-boat-backup --timeout 2m`,
  ),
  guide("kubernetes-maintenance.md#Upgrading", 1),
];

const webUi: readonly Step[] = [
  inOtherTerminal(guide("kubernetes.md#Opening the web UI", 0), "gateway.log"),
  step("the gateway starts", "eventually serving cat gateway.log"),
  inOtherTerminal(guide("kubernetes.md#Opening the web UI", 1), "forward.log"),
  step(
    "the web UI loads and accepts the key",
    `eventually "Forwarding from 127.0.0.1:7200" cat forward.log
    prints "<html" curl -fsS http://127.0.0.1:7200/
    prints client curl -fsS --header "Authorization: Bearer $(grep ^client: forward.log)" http://127.0.0.1:7200/session
    close_terminals`,
  ),
];

const restore: readonly Step[] = [
  step("count the writes that the backup must contain", "saved=$(audit | cut -d' ' -f1)\nsleep 5"),
  step(
    "note the volumes",
    `old_volumes=$(kubectl get persistentvolumeclaim --selector app=rusty-boat --output jsonpath='{.items[*].spec.volumeName}')`,
  ),
  guide("backup.md#Restoring on Kubernetes"),
  step(
    "the earlier volumes have been kept, and can be deleted",
    `for volume in $old_volumes; do
      eventually Released kubectl get persistentvolume $volume --output jsonpath='{.status.phase}'
      kubectl patch persistentvolume $volume --patch '{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}'
    done`,
  ),
  step(
    "the clients continue with the restored data",
    `eventually "$saved writes: missing=0" audit $saved
    eventually "check passed" request $APP_NAMESPACE deployment/app /readyz
    prints "visit 2" request $APP_NAMESPACE deployment/app /
    kubectl rollout status deployment/rusty-boat-backup --timeout 2m`,
  ),
];

const metrics: readonly Step[] = [
  guide("kubernetes-metrics.md"),
  step(
    "restart the pods with the certificate",
    `sed -e '/RUSTY_BOAT_HTTP_/s/# //' -e 's/port: http }/port: http, scheme: HTTPS }/' docs/deploy/kubernetes.yaml | kubectl apply -f -
    restart_pods rusty-boat
    settle rusty-boat`,
  ),
  inOtherTerminal(
    step("forward a pod's port", "kubectl port-forward rusty-boat-1 7200:7100"),
    "metrics.log",
  ),
  step(
    "the pod serves its metrics",
    `eventually rusty_boat_has_leader curl -fsS --cacert boat.crt --resolve rusty-boat:7200:127.0.0.1 \\
      --header "Authorization: Bearer $(cat reader.key)" https://rusty-boat:7200/metrics
    close_terminals`,
  ),
];

const standalone = (restarts: number): Scenario => ({
  title: "a standalone cluster: upgrade, restarts, a lost volume, five nodes, restore",
  steps: [
    setUp,
    ...installation,
    ...upgrade,
    nothingFailed,
    ...Array.from({ length: restarts }, (_, index) =>
      step(
        `rolling restart ${index + 1} of ${restarts}`,
        "restart_pods rusty-boat\nsettle rusty-boat",
      ),
    ),
    nothingFailed,
    ...webUi,
    step("a pod without its volume is not ready", "lose_volume rusty-boat"),
    guide("kubernetes-maintenance.md#A lost volume"),
    noWriteLost,
    guide("kubernetes-maintenance.md#Five nodes and back"),
    step("three voters remain", `prints '"voters":[1,3,4]' boat cluster status --json`),
    noWriteLost,
    ...restore,
    ...metrics,
  ],
});

const visitEach = (first: number): Step =>
  step(
    "every instance continues the count",
    `settle embedded
    for pod in 1 2 3; do prints "visit $((${first} + pod - 1))" request $NAMESPACE embedded-$pod /; done`,
  );

const embedded: Scenario = {
  title: "three embedded nodes: a lost volume, a rolling restart",
  steps: [
    setUp,
    step("require the restricted Pod Security level", "restrict $NAMESPACE"),
    createSecret,
    guide("kubernetes-embedded.md", 0),
    visitEach(1),
    step("an instance without its volume is not ready", "lose_volume embedded"),
    guide("kubernetes-embedded.md", 1),
    visitEach(4),
    step(
      "rolling restart",
      guide("kubernetes-maintenance.md#Upgrading", 0).commands.replace("rusty-boat", "embedded"),
    ),
    visitEach(7),
    guide("kubernetes-embedded.md#Upgrading"),
  ],
};

export const kubernetesScenarios = (restarts: number): readonly Scenario[] => [
  standalone(restarts),
  embedded,
];
