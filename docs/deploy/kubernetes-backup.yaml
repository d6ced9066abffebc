# Backs up the cluster from kubernetes.yaml to S3. backup.md explains how to create the two secrets that it needs.
apiVersion: apps/v1
kind: Deployment
metadata: { name: rusty-boat-backup }
spec:
  replicas: 1
  strategy: { type: Recreate }
  selector: { matchLabels: { app: rusty-boat-backup } }
  template:
    metadata: { labels: { app: rusty-boat-backup } }
    spec:
      # After SIGTERM, the backup takes up to 10 s to save the changes that it has already read.
      terminationGracePeriodSeconds: 20
      # Service links would add RUSTY_BOAT_* environment variables, which look like rusty-boat flags.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: backup
          image: rusty-boat:local
          imagePullPolicy: IfNotPresent
          args: [cluster, backup, "$(TARGET)", --follow]
          # Provides TARGET, the S3_* environment variables and, to encrypt the backup, RUSTY_BOAT_BACKUP_KEY.
          envFrom: [{ secretRef: { name: rusty-boat-backup } }]
          env:
            - name: RUSTY_BOAT_NODES
              value: rusty-boat-1.rusty-boat:7101,rusty-boat-2.rusty-boat:7101,rusty-boat-3.rusty-boat:7101
            - { name: RUSTY_BOAT_SECRET_FILE, value: /etc/rusty-boat/secret }
            # The AWS CLI caches a role's credentials in the home folder, so that folder must be writable.
            - { name: HOME, value: /var/tmp }
            - { name: RUSTY_BOAT_KEEP, value: 7d }
            - { name: RUSTY_BOAT_METRICS, value: "[::]:7099" }
          ports: [{ name: metrics, containerPort: 7099 }]
          resources: { requests: { cpu: 50m, memory: 256Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secret, mountPath: /etc/rusty-boat, readOnly: true }
            - { name: temporary, mountPath: /var/tmp }
      volumes:
        # Temporary space for keys and values while the backup writes a full copy.
        - { name: temporary, emptyDir: {} }
        - name: secret
          secret: { secretName: rusty-boat-operator, defaultMode: 0440 }
