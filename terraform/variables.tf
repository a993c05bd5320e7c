variable "model_uuid" {
  description = "The model that gets the application."
  type        = string
  nullable    = false
}

variable "charm_name" {
  description = "The name under which you have published this charm. The name `valkey` on Charmhub is Canonical's charm."
  type        = string
  nullable    = false
}

variable "app_name" {
  description = "What the application is called in the model."
  type        = string
  default     = "valkey"
}

variable "channel" {
  description = "Where on Charmhub the charm comes from."
  type        = string
  default     = "latest/stable"
}

variable "revision" {
  description = "A fixed revision, or null for the channel's newest one."
  type        = number
  default     = null
}

variable "base" {
  description = "ubuntu@24.04 or ubuntu@26.04."
  type        = string
  default     = "ubuntu@24.04"
}

variable "units" {
  description = "How many units run. Automatic failover needs three. Ignored if machines is set."
  type        = number
  default     = 3
}

variable "machines" {
  description = "Existing machines, each of which gets one unit."
  type        = set(string)
  default     = []
}

variable "config" {
  description = "Options; see docs/reference/options.md."
  type        = map(string)
  default     = {}
}

variable "constraints" {
  description = "For example mem=8G cores=2."
  type        = string
  default     = null
}

variable "storage_directives" {
  description = "Pool and size of the storage `data`."
  type        = map(string)
  default     = {}
}

variable "resources" {
  description = "valkey-image on Kubernetes, valkey-server on machines."
  type        = map(string)
  default     = {}
}

variable "trust" {
  description = "Lets the charm manage Services and rolling updates on Kubernetes."
  type        = bool
  default     = false
}

variable "endpoint_bindings" {
  description = "Spaces of the endpoints. One without an endpoint counts for all others."
  type        = set(object({ endpoint = optional(string), space = string }))
  default     = []
}

variable "expose" {
  description = "One item opens the ports to other networks; an empty item, to all."
  type        = list(object({ cidrs = optional(string), endpoints = optional(string), spaces = optional(string) }))
  default     = []
}

variable "offered_endpoints" {
  description = "Endpoints for other models. Each becomes the offer APPLICATION-ENDPOINT."
  type        = list(string)
  default     = []
}
