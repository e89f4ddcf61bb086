do:
  description: Run steps in this action's context, and return their output
  params:
    steps:
      type: string
      description: JSON list of steps; see src/probe.py
    fallback:
      type: string
      default: from-the-schema
      description: Checks that defaults are filled in
    nested:
      type: object
      description: Checks that types are preserved
  required: [steps]
  additionalProperties: false
free:
  description: Accepts any parameters
  additionalProperties: true
loose:
  description: Leaves additionalProperties unset
  params:
    known:
      type: string
apart:
  description: Like `do`, but can run in parallel with other units' hooks on the machine
  params:
    steps:
      type: string
      default: "[]"
      description: JSON list of steps; see src/probe.py
  additionalProperties: false
  parallel: true
