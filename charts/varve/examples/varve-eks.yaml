# Amazon EKS: the bucket by a role in place of a key, a network load balancer for the senders of
# other clusters, and an application load balancer for people. Both need the AWS Load Balancer
# Controller, and let in whoever reaches them: see varve-logins.yaml. On top of varve.yaml:
#
#   helm upgrade --install varve charts/varve -n monitoring \
#     -f charts/varve/examples/varve.yaml -f charts/varve/examples/varve-eks.yaml

bucket:
  existingSecret: ""

serviceAccount:
  # IRSA. With EKS Pod Identity leave it out, and associate the role with monitoring/varve.
  annotations:
    eks.amazonaws.com/role-arn: arn:aws:iam::111122223333:role/varve

service:
  type: LoadBalancer
  loadBalancerClass: service.k8s.aws/nlb
  annotations:
    service.beta.kubernetes.io/aws-load-balancer-scheme: internal
    service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip

ingress:
  enabled: true
  ingressClassName: alb
  hosts: [varve.example.org]
  annotations:
    alb.ingress.kubernetes.io/scheme: internal
    alb.ingress.kubernetes.io/target-type: ip
    alb.ingress.kubernetes.io/healthcheck-path: /-/ready
