locals {
  metadata = yamldecode(file("${path.module}/../metadata.yaml"))

  # Plans name an endpoint with hyphens or with underscores.
  endpoints = {
    for side in ["provides", "requires"] : side => merge([
      for endpoint in keys(local.metadata[side]) : {
        for key in distinct([endpoint, replace(endpoint, "-", "_")]) :
        key => { kind = "endpoint", name = juju_application.valkey.name, endpoint = endpoint }
      }
    ]...)
  }
}

output "app_name" {
  description = "What the application is called in the model."
  value       = juju_application.valkey.name
}

output "application" {
  description = "The resource juju_application."
  value       = juju_application.valkey
}

output "provides" {
  description = "The endpoints that the charm provides, for juju_integration."
  value       = local.endpoints.provides
}

output "requires" {
  description = "The endpoints that the charm requires, for juju_integration."
  value       = local.endpoints.requires
}

output "offers" {
  description = "The URL of each offer, by its endpoint."
  value       = { for endpoint, offer in juju_offer.valkey : endpoint => { kind = "offer", url = offer.url } }
}
