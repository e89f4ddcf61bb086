rotate:
  description: Replace the credentials; the old ones are refused from then on.
  additionalProperties: false
