# Checks that the backup from kubernetes-backup.yaml can be read. It needs no cluster and changes nothing.
apiVersion: batch/v1
kind: Job
metadata: { name: rusty-boat-verify }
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
        - name: verify
          image: rusty-boat:local
          imagePullPolicy: IfNotPresent
          args: [cluster, restore, "$(TARGET)", --verify, --timeout, 60s]
          envFrom: [{ secretRef: { name: rusty-boat-backup } }]
          env:
            # The AWS CLI caches a role's credentials in the home folder, so that folder must be writable.
            - { name: HOME, value: /var/tmp }
          resources: { requests: { cpu: 50m, memory: 256Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: temporary, mountPath: /var/tmp }
      volumes:
        - { name: temporary, emptyDir: {} }
