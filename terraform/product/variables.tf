variable "backup_passphrase" {
  description = "The passphrase that encrypts the backups, and any previous ones, one per line. They are stored in a Juju secret, and in Terraform's state."
  type = object({
    passphrase = string
    previous   = optional(string, "")
  })
  default   = null
  sensitive = true
}

variable "ca" {
  description = "The CA that signs the server certificates. If it is disabled, the cluster's own CA signs them."
  type = object({
    app_name = optional(string, "self-signed-certificates")
    channel  = optional(string, "1/stable")
    config   = optional(map(string), {})
    enabled  = optional(bool, true)
    revision = optional(number)
  })
  default  = {}
  nullable = false
}

variable "collector" {
  description = "The opentelemetry-collector that scrapes each unit."
  type = object({
    app_name = optional(string, "opentelemetry-collector")
    channel  = optional(string, "2/stable")
    config   = optional(map(string), {})
    enabled  = optional(bool, true)
    revision = optional(number)
  })
  default  = {}
  nullable = false
}

variable "etcd" {
  description = "Inputs of the charm module. Only charm_name is required."
  type = object({
    app_name           = optional(string)
    base               = optional(string, "ubuntu@24.04")
    channel            = optional(string)
    charm_name         = string
    config             = optional(map(string))
    constraints        = optional(string)
    endpoint_bindings  = optional(set(object({ endpoint = optional(string), space = string })))
    expose             = optional(object({ cidrs = optional(string), endpoints = optional(string), spaces = optional(string) }))
    machines           = optional(set(string))
    resources          = optional(map(string))
    revision           = optional(number)
    storage_directives = optional(map(string))
    units              = optional(number)
  })
  nullable = false
}

variable "haproxy" {
  description = "The load balancer that gives clients one address."
  type = object({
    app_name = optional(string, "haproxy")
    channel  = optional(string, "2.8/stable")
    config   = optional(map(string), {})
    enabled  = optional(bool, true)
    revision = optional(number)
    units    = optional(number, 1)
  })
  default  = {}
  nullable = false
}

variable "model_uuid" {
  description = "UUID of the model."
  type        = string
  nullable    = false
}

variable "offers" {
  description = "Endpoints of etcd to offer to other models: db, etcd-client or both."
  type        = set(string)
  default     = []
  nullable    = false

  validation {
    condition     = length(setsubtract(var.offers, ["db", "etcd-client"])) == 0
    error_message = "Only db and etcd-client can be offered."
  }
}

variable "s3" {
  description = "The s3-integrator for backups. Its config must name the bucket, unless it is disabled."
  type = object({
    app_name = optional(string, "s3-integrator")
    channel  = optional(string, "2/stable")
    config   = optional(map(string), {})
    enabled  = optional(bool, true)
    revision = optional(number)
  })
  nullable = false

  validation {
    condition     = !var.s3.enabled || lookup(var.s3.config, "bucket", "") != ""
    error_message = "Set config.bucket, or set enabled = false to take no backups."
  }
}

variable "s3_credentials" {
  description = "The keys for the bucket. They are stored in a Juju secret, and in Terraform's state."
  type = object({
    access_key = string
    secret_key = string
  })
  default   = null
  sensitive = true
}
