# Gives the load balancers the lb.toml in the Secret `gossip-lb`. List this directory under `components`, and generate
# the Secret, as in docs/howto/kubernetes.md. A changed file then replaces the load balancers.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: Deployment, name: haproxy}
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: settings, secret: {secretName: gossip-lb}}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: settings, mountPath: /etc/gossip-lb, readOnly: true}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: GOSSIP_LB_CONFIG, value: /etc/gossip-lb/lb.toml}
