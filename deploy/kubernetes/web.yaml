# A web server with the agent as a native sidecar, which needs Kubernetes 1.29 or later. The agent starts
# before the web server and stops after it.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels: {app.kubernetes.io/name: web, app.kubernetes.io/part-of: gossip}
spec:
  replicas: 3
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {app.kubernetes.io/name: web}
  template:
    metadata:
      labels: {app.kubernetes.io/name: web, app.kubernetes.io/part-of: gossip, gossip/member: "true"}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000, seccompProfile: {type: RuntimeDefault}}
      initContainers:
        - name: agent
          image: gossip-agent:latest
          imagePullPolicy: IfNotPresent
          restartPolicy: Always # this makes it a sidecar
          args: [--rpc-addr, "unix:/run/gossip/rpc.sock"]
          env:
            - {name: GOSSIP_NODE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: GOSSIP_ADVERTISE, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: GOSSIP_TAGS, value: "role=backend,port=8000"}
            - {name: GOSSIP_RETRY_JOIN, value: gossip}
            - {name: GOSSIP_RETRY_INTERVAL, value: 1s}
            - {name: GOSSIP_ENCRYPT_FILE, value: /etc/gossip/key}
          ports:
            - {name: gossip-tcp, containerPort: 7946, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          startupProbe:
            exec: {command: [gossip, info, -rpc-addr, "unix:/run/gossip/rpc.sock"]}
            periodSeconds: 1
            timeoutSeconds: 60 # a busy node would otherwise kill and repeat the command, which keeps the node busy
            failureThreshold: 30
          resources:
            requests: {cpu: 20m, memory: 48Mi}
            limits: {memory: 128Mi}
          securityContext: &hardened
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: key, mountPath: /etc/gossip, readOnly: true}
            - {name: run, mountPath: /run/gossip}
      containers:
        - name: web
          image: gossip-web:latest # your image needs /opt/gossip, for the probe and the hook
          imagePullPolicy: IfNotPresent
          # Replace this with your application's command. The entrypoint `gossip run` would start a second agent.
          command: [python3, /srv/app/app.py]
          ports:
            - {name: http, containerPort: 8000}
          # Passes once the pod is in rotation. From then on, it does not depend on the load balancers.
          readinessProbe:
            exec:
              command: [/opt/gossip/bin/gossip, ready, --remember, --check=/healthz, "--rpc-addr=unix:/run/gossip/rpc.sock"]
            periodSeconds: 10
            timeoutSeconds: 60
          lifecycle:
            preStop:
              # The agent leaves first, and the load balancers drain the pod. Only then does the web server
              # get SIGTERM.
              exec: {command: [/opt/gossip/bin/gossip, leave, -rpc-addr, "unix:/run/gossip/rpc.sock"]}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext: *hardened
          volumeMounts:
            - {name: run, mountPath: /run/gossip}
      # If all nodes have the label topology.kubernetes.io/zone, repeat this constraint with that key.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway # with DoNotSchedule, one full node would block scaling and rollouts
          labelSelector: {matchLabels: {app.kubernetes.io/name: web}}
          matchLabelKeys: [pod-template-hash] # ignores the pods that a rollout is about to delete
      volumes:
        - name: key
          secret: {secretName: gossip-key, defaultMode: 0440, items: [{key: key, path: key}]}
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: web
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # otherwise unready pods block `kubectl drain`
  selector:
    matchLabels: {app.kubernetes.io/name: web}
