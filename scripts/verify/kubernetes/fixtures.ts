/** Manifests for the pods that `verify kubernetes` runs in addition to the guide's. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../shared/programs.ts";

const read = (path: string): string => readFileSync(join(root, path), "utf8");

/** Returns a pod that passes the `restricted` level. It is not restarted, so a crash is noticed. */
const podOf = (name: string, container: object, volumes: readonly object[] = []): object => ({
  apiVersion: "v1",
  kind: "Pod",
  metadata: { name, labels: { app: name } },
  spec: {
    restartPolicy: "Never",
    enableServiceLinks: false,
    terminationGracePeriodSeconds: 1,
    securityContext: {
      runAsNonRoot: true,
      runAsUser: 1000,
      fsGroup: 1000,
      seccompProfile: { type: "RuntimeDefault" },
    },
    containers: [
      {
        name,
        imagePullPolicy: "IfNotPresent",
        resources: { requests: { cpu: "100m" } },
        readinessProbe: { tcpSocket: { port: 3000 }, periodSeconds: 2 },
        securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } },
        ...container,
      },
    ],
    volumes,
  },
});

/** The tests' S3 server, at `bucket:3000`. It runs on the Bun runtime inside the executable. */
export function bucketManifest(image: string): string {
  const program = `${read("tests/support/harness/s3-mock.ts")}startS3({ hostname: "::", port: 3000 });`;
  const env = [{ name: "BUN_BE_BUN", value: "1" }];
  const pod = podOf("bucket", { image, args: ["--eval", program], env });
  const spec = { clusterIP: "None", selector: { app: "bucket" } };
  const service = { apiVersion: "v1", kind: "Service", metadata: { name: "bucket" }, spec };
  return JSON.stringify({ apiVersion: "v1", kind: "List", items: [service, pod] });
}

/** The client in writer.mjs, with the example application's address and key. */
export function writerManifest(image: string): string {
  const container = {
    image,
    command: [
      "node",
      "--input-type=module",
      "--eval",
      read("scripts/verify/kubernetes/writer.mjs"),
    ],
    env: [
      { name: "RUSTY_BOAT_URL", valueFrom: { secretKeyRef: { name: "app", key: "url" } } },
      { name: "RUSTY_BOAT_SECRET_FILE", value: "/etc/app/secret" },
    ],
    volumeMounts: [{ name: "secret", mountPath: "/etc/app" }],
  };
  const volume = { name: "secret", secret: { secretName: "app", defaultMode: 0o440 } };
  return JSON.stringify(podOf("writer", container, [volume]));
}
