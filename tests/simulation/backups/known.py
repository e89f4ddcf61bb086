"""The violations that the charm still has, each with seeds that show it.

The tests expect these seeds to fail, and tolerate the same violations in other seeds. Delete a row
together with its fault.
"""

KNOWN = {
    "an advised command stops a living owner": (42, 54, 71),
    "an application whose backups are off changes the folder": (51, 205, 212),
}
