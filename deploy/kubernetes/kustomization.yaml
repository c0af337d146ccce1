# kubectl apply -k deploy/kubernetes
# docs/howto/kubernetes.md runs your own application with these files.
resources: [gossip.yaml, web.yaml, haproxy.yaml]
