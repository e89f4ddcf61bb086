name: probe
summary: Records every event, and runs the steps that a test gives it
description: |
  A charm without a workload. It logs each dispatch with its environment and the output of the hook
  tools. The option `plan` lists the steps to run for each event.
provides:
  source:
    interface: probe
  single:
    interface: probe-single
    limit: 1
requires:
  sink:
    interface: probe
    optional: true
  solo:
    interface: probe-single
    optional: true
peers:
  mates:
    interface: probe-mates
storage:
  data:
    type: filesystem
    description: Storage without a location
    multiple:
      range: 0-2
  fixed:
    type: filesystem
    description: Storage with a fixed location
    location: /srv/probe-fixed
    multiple:
      range: 0-1
resources:
  blob:
    type: file
    filename: blob.bin
    description: Any file
extra-bindings:
  extra:
