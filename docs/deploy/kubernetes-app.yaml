# An application that connects to the cluster from kubernetes.yaml. kubernetes.md explains how to create its secret.
apiVersion: apps/v1
kind: Deployment
metadata: { name: app }
spec:
  selector: { matchLabels: { app: app } }
  template:
    metadata: { labels: { app: app } }
    spec:
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: app
          image: rusty-boat-app:local
          imagePullPolicy: IfNotPresent
          env:
            - name: RUSTY_BOAT_URL
              valueFrom: { secretKeyRef: { name: app, key: url } }
            - { name: RUSTY_BOAT_SECRET_FILE, value: /etc/app/secret }
          ports: [{ name: http, containerPort: 3000 }]
          resources: { requests: { cpu: 100m, memory: 128Mi } }
          readinessProbe: { httpGet: { path: /readyz, port: http }, periodSeconds: 5, timeoutSeconds: 5 }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts: [{ name: secret, mountPath: /etc/app, readOnly: true }]
      volumes:
        # With this mode and fsGroup, the application can read the key, but other users cannot.
        - name: secret
          secret: { secretName: app, defaultMode: 0440 }
