# The backup of the cluster in kubernetes.yaml, to S3. README.md has the steps for its two secrets.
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
      # After SIGTERM, the backup has 10 s to store what it has read.
      terminationGracePeriodSeconds: 20
      # Otherwise Kubernetes sets variables that look like flags of rusty-boat.
      enableServiceLinks: false
      securityContext: { runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001 }
      containers:
        - name: backup
          image: rusty-boat:local
          imagePullPolicy: IfNotPresent
          args: [cluster, backup, "$(TARGET)", --follow]
          # TARGET and the variables S3_….
          envFrom: [{ secretRef: { name: rusty-boat-backup } }]
          env:
            - name: RUSTY_BOAT_NODES
              value: rusty-boat-1.rusty-boat:7101,rusty-boat-2.rusty-boat:7101,rusty-boat-3.rusty-boat:7101
            - { name: RUSTY_BOAT_SECRET_FILE, value: /etc/rusty-boat/secret }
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
        # For the keys and values of a full copy.
        - { name: temporary, emptyDir: {} }
        - name: secret
          secret: { secretName: rusty-boat-operator, defaultMode: 0440 }
