"""etcd-keeper, the service that does a unit's work between hooks. Start at `keeper.service`."""
