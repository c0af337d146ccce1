# Shared by all members: the DNS name of the seeds, the key, and the network policy.
apiVersion: v1
kind: Service
metadata:
  name: gossip
  labels: {app.kubernetes.io/part-of: gossip}
spec:
  # A headless service. Its name resolves to all members, even before they are ready, so that any can be a
  # seed.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {gossip/member: "true"}
  ports:
    - {name: gossip-tcp, port: 7946, protocol: TCP}
    - {name: gossip-udp, port: 7946, protocol: UDP}
---
# Create the key first:
#   kubectl create secret generic gossip-key --from-literal=key="$(head -c 32 /dev/urandom | base64)"
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: gossip
spec:
  podSelector: {matchLabels: {gossip/member: "true"}}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {matchLabels: {gossip/member: "true"}}
      ports:
        - {port: 7946, protocol: TCP}
        - {port: 7946, protocol: UDP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: web-from-balancers
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: web}}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {matchLabels: {app.kubernetes.io/name: haproxy}}
      ports:
        - {port: 8000, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: balancers-from-anywhere
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: haproxy}}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 8080, protocol: TCP}
