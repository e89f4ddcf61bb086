# kube-bench merges this file into ../config.yaml. There is nothing to override.
