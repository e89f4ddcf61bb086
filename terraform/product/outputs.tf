output "app_names" {
  description = "Name of each application, or null for a disabled one."
  value = {
    ca        = one(juju_application.ca[*].name)
    collector = one(juju_application.collector[*].name)
    etcd      = module.etcd.application.name
    haproxy   = one(juju_application.haproxy[*].name)
    s3        = one(juju_application.s3[*].name)
  }
}

output "offers" {
  description = "URL of each offer, by endpoint."
  value       = { for endpoint, offer in juju_offer.etcd : endpoint => offer.url }
}

output "provides" {
  description = "Names of the endpoints that etcd provides."
  value       = module.etcd.provides
}
