# actionlint does not know these runners yet.
self-hosted-runner:
  labels: [ubuntu-26.04, ubuntu-26.04-arm]
