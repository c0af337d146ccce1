# An overlay for HTTPS. List this directory under `transformers`, as in docs/howto/kubernetes.md. Transformers run
# last, so your patches still name the Deployment `haproxy`.
resources: [patches.yaml]
