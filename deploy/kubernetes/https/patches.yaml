# Each load balancer orders its own certificates, and Let's Encrypt issues only five a week for one name. So the
# load balancers become a StatefulSet, in which a replacement gets the volume of the pod that it replaces.
apiVersion: builtin
kind: PatchTransformer
metadata: {name: lasting-storage}
target: {kind: Deployment, name: haproxy}
options: {allowKindChange: true}
patch: |-
  - {op: replace, path: /kind, value: StatefulSet}
  - {op: remove, path: /spec/strategy}
  - {op: add, path: /spec/serviceName, value: gossip}
  # Otherwise the kubelet makes the private keys readable by the group whenever it mounts the volume.
  - {op: add, path: /spec/template/spec/securityContext/fsGroupChangePolicy, value: OnRootMismatch}
  - {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: https, containerPort: 8443}}
  - {op: add, path: /spec/template/spec/containers/0/volumeMounts/-, value: {name: state, mountPath: /run/haproxy}}
  - op: add
    path: /spec/volumeClaimTemplates
    value:
      - metadata: {name: state}
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: builtin
kind: PatchTransformer
metadata: {name: https-port}
target: {kind: Service, name: site}
patch: |-
  - {op: add, path: /spec/ports/-, value: {name: https, port: 443, targetPort: https}}
---
apiVersion: builtin
kind: PatchTransformer
metadata: {name: https-policy}
target: {kind: NetworkPolicy, name: balancers-from-anywhere}
patch: |-
  - {op: add, path: /spec/ingress/0/ports/-, value: {port: 8443, protocol: TCP}}
