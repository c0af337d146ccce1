# Two load balancers for the cluster.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: haproxy
  labels: {app.kubernetes.io/name: haproxy, app.kubernetes.io/part-of: gossip}
spec:
  replicas: 2
  minReadySeconds: 25 # a rollout waits until the provider's health check has found the new pod's node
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
      terminationGracePeriodSeconds: 50 # includes the preStop hook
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
            exec: {command: [sh, -c, healthcheck && gossip ready]}
            periodSeconds: 2
            timeoutSeconds: 60
            failureThreshold: 150
          # An unready pod loses its clients. So this probe also passes without gossip-lb, on a busy node, and at maxconn.
          readinessProbe:
            exec: {command: [timeout, "10", /run/service/app/data/check]} # connecting to a hung HAProxy blocks
            periodSeconds: 2
            timeoutSeconds: 60
          lifecycle:
            preStop:
              # With `externalTrafficPolicy: Local`, the provider sends clients to this node until its health
              # check has failed. This delay covers two checks that are 10 s apart.
              exec: {command: [sleep, "25"]}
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
      # If all nodes have the label topology.kubernetes.io/zone, repeat this constraint with that key.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway # with DoNotSchedule, one full node would block scaling and rollouts
          labelSelector: {matchLabels: {app.kubernetes.io/name: haproxy}}
          matchLabelKeys: [pod-template-hash] # ignores the pods that a rollout is about to delete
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
  unhealthyPodEvictionPolicy: AlwaysAllow # otherwise unready pods block `kubectl drain`
  selector:
    matchLabels: {app.kubernetes.io/name: haproxy}
