# Three nodes. Needs Kubernetes 1.32 or later: earlier ones do not apply fsGroup to a volume with ReadWriteOncePod.
# README.md has the steps for the secret, the image, an upgrade, and a lost volume.
apiVersion: v1
kind: Service
metadata: { name: rusty-boat }
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  # The nodes find each other by these names before one of them is ready.
  publishNotReadyAddresses: true
  selector: { app: rusty-boat }
  ports:
    - { name: node, port: 7101, protocol: UDP }
    - { name: http, port: 7100, protocol: TCP }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: rusty-boat }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: rusty-boat } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: rusty-boat }
spec:
  serviceName: rusty-boat
  replicas: 3
  # A new cluster needs all its nodes once, so no node waits for another one.
  podManagementPolicy: Parallel
  # A rolling update ignores the budget above, and with Parallel it can restart a pod while another one is not ready.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  ordinals: { start: 1 }
  selector: { matchLabels: { app: rusty-boat } }
  template:
    metadata: { labels: { app: rusty-boat } }
    spec:
      terminationGracePeriodSeconds: 15
      # Otherwise Kubernetes sets variables that look like flags of rusty-boat.
      enableServiceLinks: false
      securityContext: { runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001 }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 1
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: { matchLabels: { app: rusty-boat } }
      containers:
        - name: node
          image: rusty-boat:local
          imagePullPolicy: IfNotPresent
          # A pod that has lost its volume has an entry in rusty-boat-replacements, and joins with a new id.
          command:
            - sh
            - -c
            - |
              entry=/etc/rusty-boat-replacements/$POD_NAME
              [ -f "$entry" ] || exec rusty-boat node
              members=$(echo "$RUSTY_BOAT_PEERS" | sed 's/[0-9]*=//g')
              unset RUSTY_BOAT_PEERS
              exec rusty-boat node $(cat "$entry") --join "$members"
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: RUSTY_BOAT_ADVERTISE, value: "$(POD_NAME).rusty-boat:7101" }
            - name: RUSTY_BOAT_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - { name: RUSTY_BOAT_LISTEN, value: "[::]:7101" }
            - name: RUSTY_BOAT_PEERS
              value: 1=rusty-boat-1.rusty-boat:7101,2=rusty-boat-2.rusty-boat:7101,3=rusty-boat-3.rusty-boat:7101
            - { name: RUSTY_BOAT_SECRET_FILE, value: /etc/rusty-boat/secret }
            - { name: RUSTY_BOAT_REPAIR, value: "true" }
          ports:
            - { name: node, containerPort: 7101, protocol: UDP }
            - { name: http, containerPort: 7100 }
          # The quota of the store follows from the limit. A limit of the processor would delay heartbeats.
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          livenessProbe: { httpGet: { path: /livez, port: http }, periodSeconds: 10, failureThreshold: 6 }
          readinessProbe: { httpGet: { path: /readyz, port: http }, periodSeconds: 5 }
          startupProbe: { httpGet: { path: /livez, port: http }, periodSeconds: 5, failureThreshold: 120 }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secret, mountPath: /etc/rusty-boat, readOnly: true }
            - { name: replacements, mountPath: /etc/rusty-boat-replacements, readOnly: true }
            - { name: temporary, mountPath: /var/tmp }
      volumes:
        # For large ranges and snapshots of etcd's API.
        - { name: temporary, emptyDir: {} }
        - name: replacements
          configMap: { name: rusty-boat-replacements, optional: true }
        # With the default mode, 0644, the node would refuse the file.
        - name: secret
          secret: { secretName: rusty-boat, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        # For static local volumes, kind before 0.26, and Kubernetes 1.31, write ReadWriteOnce.
        accessModes: [ReadWriteOncePod]
        resources: { requests: { storage: 10Gi } }
