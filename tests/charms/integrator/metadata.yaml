name: integrator
summary: Gives out the credentials of a store.
description: Uses the library of the real integrators. The endpoint `old-s3` behaves as their first generation.
provides:
  s3:
    interface: s3
  old-s3:
    interface: s3
  azure:
    interface: azure_storage
  gcs:
    interface: gcs
