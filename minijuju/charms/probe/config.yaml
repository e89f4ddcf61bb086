options:
  plan:
    type: string
    default: "{}"
    description: A JSON object that maps a hook name, or `*`, to a list of steps; see src/probe.py
  text:
    type: string
    default: ""
    description: A string option
  unset:
    type: string
    description: An option without a default
  number:
    type: int
    default: 7
    description: An integer option
  ratio:
    type: float
    default: 0.5
    description: A float option
  switch:
    type: boolean
    default: false
    description: A boolean option
  credential:
    type: secret
    description: A user secret
