# Raises the nodes from kubernetes-embedded.yaml to the latest feature level, which rules out a rollback.
# ../kubernetes-embedded.md has the steps.
# This file has its own folder so that `kubectl apply -f docs/deploy/` does not run it.
apiVersion: batch/v1
kind: Job
metadata: { name: embedded-upgrade }
spec:
  template:
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: upgrade
          image: rusty-boat:local
          imagePullPolicy: IfNotPresent
          args: [cluster, upgrade, --timeout, 60s]
          env:
            - name: RUSTY_BOAT_NODES
              value: embedded-1.embedded:7101,embedded-2.embedded:7101,embedded-3.embedded:7101
            - { name: RUSTY_BOAT_SECRET_FILE, value: /etc/rusty-boat/secret }
          resources: { requests: { cpu: 50m, memory: 256Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secret, mountPath: /etc/rusty-boat, readOnly: true }
      volumes:
        - name: secret
          secret: { secretName: embedded, defaultMode: 0440 }
