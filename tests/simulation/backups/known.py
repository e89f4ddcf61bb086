"""The violations that the charm still has, each with seeds that show it.

The tests expect these seeds to fail, and tolerate the same violations in other seeds. Delete a row
together with its fault.
"""

KNOWN = {
    "retention deletes an inherited": (23, 84, 101),
    "retention deletes a backup of the replaced cluster": (1, 5, 12),
    "retention deletes a backup that was taken on demand": (355, 361, 409),
    "an advised command stops a living owner": (42, 54, 71),
    "an application whose backups are off changes the folder": (51, 205, 212),
    "a cluster takes another cluster's folder": (1492, 2054),
}
