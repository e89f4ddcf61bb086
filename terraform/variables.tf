variable "app_name" {
  description = "Name of the application."
  type        = string
  default     = "etcd"
  nullable    = false
}

variable "base" {
  description = "Operating system of the machines."
  type        = string
  default     = "ubuntu@24.04"
  nullable    = false

  validation {
    condition     = contains(["ubuntu@24.04", "ubuntu@26.04"], var.base)
    error_message = "The base must be ubuntu@24.04 or ubuntu@26.04."
  }
}

variable "channel" {
  description = "Charmhub channel of the charm."
  type        = string
  default     = "latest/stable"
  nullable    = false
}

variable "charm_name" {
  description = "Name under which this charm is published on Charmhub. The name etcd belongs to the classic charm."
  type        = string
  nullable    = false
}

variable "config" {
  description = "Options of the charm."
  type        = map(string)
  default     = {}
  nullable    = false
}

variable "constraints" {
  description = "Constraints of the machines, such as \"cores=2 mem=8G\"."
  type        = string
  default     = null
}

variable "endpoint_bindings" {
  description = "Spaces of the endpoints. An entry without an endpoint sets the default space."
  type = set(object({
    endpoint = optional(string)
    space    = string
  }))
  default  = []
  nullable = false

  validation {
    condition = alltrue([
      for binding in var.endpoint_bindings : contains(
        ["certificates", "cluster", "cos-agent", "db", "etcd-client", "haproxy-route-tcp", "s3-credentials"],
        coalesce(binding.endpoint, "db"),
      )
    ])
    error_message = "A binding names an endpoint that is not in the charm's metadata.yaml."
  }
}

variable "expose" {
  description = "Who may reach the client port from outside the model. {} allows everyone, and null allows no one."
  type = object({
    cidrs     = optional(string)
    endpoints = optional(string)
    spaces    = optional(string)
  })
  default = null
}

variable "machines" {
  description = "IDs of existing machines. Each gets one unit, and units is then ignored."
  type        = set(string)
  default     = []
  nullable    = false
}

variable "model_uuid" {
  description = "UUID of the model."
  type        = string
  nullable    = false
}

variable "resources" {
  description = "Charmhub revisions of the resources etcd and snapshot."
  type        = map(string)
  default     = {}
  nullable    = false

  validation {
    condition     = length(setsubtract(keys(var.resources), ["etcd", "snapshot"])) == 0
    error_message = "The charm's resources are etcd and snapshot."
  }
}

variable "revision" {
  description = "Revision of the charm. null means the newest in the channel."
  type        = number
  default     = null
}

variable "storage_directives" {
  description = "Storage for the data, such as { data = \"POOL,20G\" }. Without it, the data is on the root disk."
  type        = map(string)
  default     = {}
  nullable    = false

  validation {
    condition     = length(setsubtract(keys(var.storage_directives), ["data"])) == 0
    error_message = "The charm's only storage is data."
  }
}

variable "units" {
  description = "Number of units. Three survive the loss of one, and five the loss of two."
  type        = number
  default     = 3
  nullable    = false

  validation {
    condition     = var.units >= 1 && floor(var.units) == var.units
    error_message = "The number of units must be a whole number of at least 1."
  }
}
