# Stands in for kube-prometheus-stack, which needs the internet and a dozen images: it makes of
# the same values the same kind of Prometheus object, for the real Operator.
apiVersion: v2
name: stack
version: 0.0.0
