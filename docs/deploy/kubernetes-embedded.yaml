# Three instances of an application, each with an embedded node. kubernetes-embedded.md has the setup steps,
# and kubernetes.yaml explains the settings that both manifests share.
apiVersion: v1
kind: Service
metadata: { name: embedded }
spec:
  # Only the nodes use this service. Give the application's users one that leaves out unready pods.
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  publishNotReadyAddresses: true
  selector: { app: embedded }
  ports: [{ name: node, port: 7101, protocol: UDP }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: embedded }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: embedded } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: embedded }
spec:
  serviceName: embedded
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: { type: OnDelete }
  ordinals: { start: 1 }
  selector: { matchLabels: { app: embedded } }
  template:
    metadata: { labels: { app: embedded } }
    spec:
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 1
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: { matchLabels: { app: embedded } }
      containers:
        - name: app
          image: rusty-boat-app:local
          imagePullPolicy: IfNotPresent
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - { name: ADVERTISE, value: "$(POD_NAME).embedded:7101" }
            - name: PEERS
              value: 1=embedded-1.embedded:7101,2=embedded-2.embedded:7101,3=embedded-3.embedded:7101
            - { name: DATA, value: /data }
            - { name: SECRET_FILE, value: /etc/app/secret }
            - { name: REPLACEMENT_FILE, value: "/etc/app-replacements/$(POD_NAME)" }
          ports:
            - { name: node, containerPort: 7101, protocol: UDP }
            - { name: http, containerPort: 3000 }
          # The node gets a quarter of the memory limit, which determines the store's quota.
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
            - { name: secret, mountPath: /etc/app, readOnly: true }
            - { name: replacements, mountPath: /etc/app-replacements, readOnly: true }
            - { name: temporary, mountPath: /var/tmp }
      volumes:
        - { name: temporary, emptyDir: {} }
        - name: replacements
          configMap: { name: embedded-replacements, optional: true }
        - name: secret
          secret: { secretName: embedded, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOncePod]
        resources: { requests: { storage: 10Gi } }
