"""How much data makes a database large, and a command that shows whether etcd restarted."""

from cluster.maintenance import blocking

MIB = 1 << 20
LIVE = blocking.SMALL_DATABASE // MIB + 4  # MiB

PID = "systemctl show etcd --property=MainPID --value"
