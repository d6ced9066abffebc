# Replaces the store's contents with the backup from kubernetes-backup.yaml. ../backup.md has the steps.
# This file has its own folder so that `kubectl apply -f docs/deploy/` does not start a restore.
apiVersion: batch/v1
kind: Job
metadata: { name: rusty-boat-restore }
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
        - name: restore
          image: rusty-boat:local
          imagePullPolicy: IfNotPresent
          args: [cluster, restore, "$(TARGET)", --overwrite, --timeout, 60s]
          envFrom: [{ secretRef: { name: rusty-boat-backup } }]
          env:
            - name: RUSTY_BOAT_NODES
              value: rusty-boat-1.rusty-boat:7101,rusty-boat-2.rusty-boat:7101,rusty-boat-3.rusty-boat:7101
            - { name: RUSTY_BOAT_SECRET_FILE, value: /etc/rusty-boat/secret }
            # The AWS CLI caches a role's credentials in the home folder, so that folder must be writable.
            - { name: HOME, value: /var/tmp }
          resources: { requests: { cpu: 50m, memory: 256Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secret, mountPath: /etc/rusty-boat, readOnly: true }
            - { name: temporary, mountPath: /var/tmp }
      volumes:
        - { name: temporary, emptyDir: {} }
        - name: secret
          secret: { secretName: rusty-boat-operator, defaultMode: 0440 }
