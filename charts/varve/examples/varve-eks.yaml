# Varve on Amazon EKS, with an IAM role for the bucket, a Network Load Balancer for senders in other
# clusters, and an Application Load Balancer for users. Both load balancers require the AWS Load
# Balancer Controller and have no authentication; see varve-logins.yaml. Apply this file after
# varve.yaml:
#
#   helm upgrade --install varve charts/varve -n monitoring \
#     -f charts/varve/examples/varve.yaml -f charts/varve/examples/varve-eks.yaml

bucket:
  existingSecret: ""

serviceAccount:
  # docs/operations/object-storage.md has the role's policy.
  # For IRSA. With EKS Pod Identity, remove this and associate the role with monitoring/varve.
  annotations:
    eks.amazonaws.com/role-arn: arn:aws:iam::111122223333:role/varve

service:
  type: LoadBalancer
  loadBalancerClass: service.k8s.aws/nlb
  annotations:
    service.beta.kubernetes.io/aws-load-balancer-scheme: internal
    service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
    # Keep senders in their own zone, because AWS bills traffic between zones.
    service.beta.kubernetes.io/aws-load-balancer-attributes: dns_record.client_routing_policy=availability_zone_affinity,load_balancing.cross_zone.enabled=false
  # The same for senders in this Kubernetes cluster.
  trafficDistribution: PreferClose

ingress:
  enabled: true
  ingressClassName: alb
  hosts: [varve.example.org]
  annotations:
    alb.ingress.kubernetes.io/scheme: internal
    alb.ingress.kubernetes.io/target-type: ip
    alb.ingress.kubernetes.io/healthcheck-path: /-/ready
    # With varve-logins.yaml, also encrypt the tokens between users and the load balancer:
    # alb.ingress.kubernetes.io/certificate-arn: arn:aws:acm:…
