# A three-node cluster. Requires Kubernetes 1.32 or later, because earlier versions do not apply fsGroup to ReadWriteOncePod volumes.
# kubernetes.md has the setup steps, and kubernetes-maintenance.md covers upgrades and lost volumes.
apiVersion: v1
kind: Service
metadata: { name: rusty-boat }
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  # The nodes must be able to resolve each other's names before any of them is ready.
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
  # A new cluster needs all its nodes for the first start, so the pods must start in parallel.
  podManagementPolicy: Parallel
  # Rolling updates are disabled. They ignore the disruption budget above, and with Parallel they can
  # restart one pod while another is not ready.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  ordinals: { start: 1 }
  selector: { matchLabels: { app: rusty-boat } }
  template:
    metadata: { labels: { app: rusty-boat } }
    spec:
      terminationGracePeriodSeconds: 15
      # Service links would add RUSTY_BOAT_* environment variables, which look like rusty-boat flags.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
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
          # If the pod has an entry in rusty-boat-replacements, it joins the cluster with the ID in that entry.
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
            # The initial members. Do not change this list when you add or replace nodes.
            - name: RUSTY_BOAT_PEERS
              value: 1=rusty-boat-1.rusty-boat:7101,2=rusty-boat-2.rusty-boat:7101,3=rusty-boat-3.rusty-boat:7101
            - { name: RUSTY_BOAT_SECRET_FILE, value: /etc/rusty-boat/secret }
            - { name: RUSTY_BOAT_REPAIR, value: "true" }
            # See kubernetes-metrics.md before you uncomment these lines.
            # - { name: RUSTY_BOAT_HTTP_CERT, value: /etc/rusty-boat/boat.crt }
            # - { name: RUSTY_BOAT_HTTP_KEY, value: /etc/rusty-boat/boat.key }
          ports:
            - { name: node, containerPort: 7101, protocol: UDP }
            - { name: http, containerPort: 7100 }
          # The store's quota is derived from the memory limit. There is no CPU limit, because throttling would delay heartbeats.
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          # A busy node can take longer to answer than the default timeout of 1 s.
          livenessProbe: { httpGet: { path: /livez, port: http }, periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6 }
          readinessProbe: { httpGet: { path: /readyz, port: http }, periodSeconds: 5, timeoutSeconds: 5 }
          startupProbe: { httpGet: { path: /livez, port: http }, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 120 }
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
        # Temporary space for large range responses and snapshots in etcd's API.
        - { name: temporary, emptyDir: {} }
        - name: replacements
          configMap: { name: rusty-boat-replacements, optional: true }
        # The node would reject the secret file if it had the default mode, 0644.
        - name: secret
          secret: { secretName: rusty-boat, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        # Use ReadWriteOnce instead with static local volumes, kind before 0.26, or Kubernetes 1.31.
        accessModes: [ReadWriteOncePod]
        resources: { requests: { storage: 10Gi } }
