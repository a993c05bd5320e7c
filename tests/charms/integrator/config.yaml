options:
  fields:
    type: string
    default: "{}"
    description: What related applications get, as JSON.
