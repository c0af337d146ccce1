# Two load balancers for the cluster.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: haproxy
  labels: {app.kubernetes.io/name: haproxy, app.kubernetes.io/part-of: gossip}
spec:
  replicas: 2
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {app.kubernetes.io/name: haproxy}
  template:
    metadata:
      labels: {app.kubernetes.io/name: haproxy, app.kubernetes.io/part-of: gossip, gossip/member: "true"}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: haproxy
          image: gossip-haproxy:latest
          imagePullPolicy: IfNotPresent
          env:
            - {name: GOSSIP_NODE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: GOSSIP_ADVERTISE, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: GOSSIP_LB_WAIT_FOR_SERVER, value: 30s} # requests wait while no web pod is ready
            - {name: GOSSIP_ENCRYPT_FILE, value: /etc/gossip/key}
          ports:
            - {name: http, containerPort: 8080}
            - {name: gossip-tcp, containerPort: 7946, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          # Passes once the pod has joined the cluster, so that a wrong seed or key replaces no working pod.
          startupProbe:
            exec: {command: [gossip, ready]}
            periodSeconds: 2
            timeoutSeconds: 15
            failureThreshold: 150
          readinessProbe:
            exec: {command: [healthcheck]}
            periodSeconds: 2
            timeoutSeconds: 5 # the check itself may take 2 s
          lifecycle:
            preStop:
              # Kubernetes updates the endpoints while the pod stops. Keep serving until no more traffic
              # arrives.
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: 200m, memory: 96Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: key, mountPath: /etc/gossip, readOnly: true}
            - {name: run, mountPath: /run}
      volumes:
        - name: key
          secret: {secretName: gossip-key, defaultMode: 0440, items: [{key: key, path: key}]}
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 16Mi}
---
apiVersion: v1
kind: Service
metadata:
  name: site
spec:
  type: LoadBalancer
  selector: {app.kubernetes.io/name: haproxy}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: haproxy
spec:
  minAvailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: haproxy}
