# A minimal replacement for kube-prometheus-stack, which needs internet access and a dozen images.
# It accepts the same values and creates an equivalent Prometheus resource for the real Operator.
apiVersion: v2
name: stack
version: 0.0.0
