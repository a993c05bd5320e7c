terraform {
  required_version = ">= 1.6"
  required_providers {
    juju = {
      source  = "juju/juju"
      version = ">= 1.0"
    }
  }
}

locals {
  is_placed = length(var.machines) > 0
}

resource "juju_application" "valkey" {
  model_uuid = var.model_uuid
  name       = var.app_name

  charm {
    name     = var.charm_name
    channel  = var.channel
    revision = var.revision
    base     = var.base
  }

  # The provider takes either a number of units or their machines.
  units    = local.is_placed ? null : var.units
  machines = local.is_placed ? var.machines : null

  config             = var.config
  constraints        = var.constraints
  resources          = var.resources
  storage_directives = var.storage_directives
  trust              = var.trust
  endpoint_bindings  = length(var.endpoint_bindings) > 0 ? var.endpoint_bindings : null

  dynamic "expose" {
    for_each = var.expose
    content {
      cidrs     = expose.value.cidrs
      endpoints = expose.value.endpoints
      spaces    = expose.value.spaces
    }
  }
}

resource "juju_offer" "valkey" {
  for_each = toset(var.offered_endpoints)

  model_uuid       = var.model_uuid
  application_name = juju_application.valkey.name
  name             = "${juju_application.valkey.name}-${each.key}"
  endpoints        = [each.key]
}
