module "etcd" {
  source = "../"

  app_name           = var.etcd.app_name
  base               = var.etcd.base
  channel            = var.etcd.channel
  charm_name         = var.etcd.charm_name
  config             = merge(local.encryption, var.etcd.config)
  constraints        = var.etcd.constraints
  endpoint_bindings  = var.etcd.endpoint_bindings
  expose             = var.etcd.expose
  machines           = var.etcd.machines
  model_uuid         = var.model_uuid
  resources          = var.etcd.resources
  revision           = var.etcd.revision
  storage_directives = var.etcd.storage_directives
  units              = var.etcd.units
}

resource "juju_application" "ca" {
  count      = var.ca.enabled ? 1 : 0
  model_uuid = var.model_uuid
  name       = var.ca.app_name
  config     = var.ca.config

  charm {
    name     = "self-signed-certificates"
    channel  = var.ca.channel
    revision = var.ca.revision
  }
}

# A subordinate has no units of its own, and must have the base of its principal.
resource "juju_application" "collector" {
  count      = var.collector.enabled ? 1 : 0
  model_uuid = var.model_uuid
  name       = var.collector.app_name
  config     = var.collector.config

  charm {
    name     = "opentelemetry-collector"
    base     = var.etcd.base
    channel  = var.collector.channel
    revision = var.collector.revision
  }
}

resource "juju_application" "haproxy" {
  count      = var.haproxy.enabled ? 1 : 0
  model_uuid = var.model_uuid
  name       = var.haproxy.app_name
  config     = var.haproxy.config
  units      = var.haproxy.units

  charm {
    name     = "haproxy"
    channel  = var.haproxy.channel
    revision = var.haproxy.revision
  }
}

resource "juju_application" "s3" {
  count      = var.s3.enabled ? 1 : 0
  model_uuid = var.model_uuid
  name       = var.s3.app_name
  config     = merge(var.s3.config, { credentials = "secret:${juju_secret.s3[0].secret_id}" })

  charm {
    name     = "s3-integrator"
    channel  = var.s3.channel
    revision = var.s3.revision
  }
}

resource "juju_secret" "s3" {
  count      = var.s3.enabled ? 1 : 0
  model_uuid = var.model_uuid
  name       = "${var.s3.app_name}-credentials"
  value = {
    access-key = var.s3_credentials.access_key
    secret-key = var.s3_credentials.secret_key
  }

  lifecycle {
    precondition {
      condition     = var.s3_credentials != null
      error_message = "Set s3_credentials, or set s3.enabled = false to take no backups."
    }
  }
}

resource "juju_access_secret" "s3" {
  count        = var.s3.enabled ? 1 : 0
  model_uuid   = var.model_uuid
  applications = [juju_application.s3[0].name]
  secret_id    = juju_secret.s3[0].secret_id
}

resource "juju_secret" "passphrase" {
  count      = local.encrypts ? 1 : 0
  model_uuid = var.model_uuid
  name       = "${coalesce(var.etcd.app_name, "etcd")}-passphrase"
  value      = { for field, text in var.backup_passphrase : field => text if text != "" }

  lifecycle {
    precondition {
      condition     = var.backup_passphrase != null
      error_message = "Set backup_passphrase, which encrypts the backups. To store them in clear text, set it to { passphrase = \"off\" }."
    }
  }
}

resource "juju_access_secret" "passphrase" {
  count        = local.encrypts ? 1 : 0
  model_uuid   = var.model_uuid
  applications = [module.etcd.application.name]
  secret_id    = juju_secret.passphrase[0].secret_id
}

locals {
  # An option in var.etcd.config can name a secret that is managed elsewhere.
  encrypts   = var.s3.enabled && lookup(coalesce(var.etcd.config, {}), "backup-passphrase", "") == ""
  encryption = { for secret in juju_secret.passphrase : "backup-passphrase" => "secret:${secret.secret_id}" }

  # For each endpoint of etcd, the application that it is integrated with and that one's endpoint.
  integrations = merge(
    { for app in juju_application.ca : "certificates" => { name = app.name, endpoint = "certificates" } },
    { for app in juju_application.collector : "cos-agent" => { name = app.name, endpoint = "cos-agent" } },
    { for app in juju_application.haproxy : "haproxy-route-tcp" => { name = app.name, endpoint = "haproxy-route-tcp" } },
    { for app in juju_application.s3 : "s3-credentials" => { name = app.name, endpoint = "s3-credentials" } },
  )
}

resource "juju_integration" "etcd" {
  for_each   = local.integrations
  model_uuid = var.model_uuid

  application {
    name     = module.etcd.application.name
    endpoint = each.key
  }

  application {
    name     = each.value.name
    endpoint = each.value.endpoint
  }
}

resource "juju_offer" "etcd" {
  for_each         = var.offers
  model_uuid       = var.model_uuid
  name             = "${module.etcd.application.name}-${each.key}"
  application_name = module.etcd.application.name
  endpoints        = [each.key]
}
