"""A simulated Juju model and etcd cluster, and a checker that runs the planner against them."""
