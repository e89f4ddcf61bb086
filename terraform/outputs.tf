output "application" {
  description = "The juju_application resource."
  value       = juju_application.etcd
}

output "provides" {
  description = "Names of the endpoints that the charm provides."
  value = {
    cos_agent   = "cos-agent"
    db          = "db"
    etcd_client = "etcd-client"
  }
}

output "requires" {
  description = "Names of the endpoints that the charm requires."
  value = {
    certificates      = "certificates"
    haproxy_route_tcp = "haproxy-route-tcp"
    s3_credentials    = "s3-credentials"
  }
}
