/* A fake etcd that exits when it runs as a unit's service, like a release that panics on its data.
   In every other case, it runs the etcd that the test has put at /usr/local/sbin/working-etcd. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int main(int count, char **words) {
    for (int at = 1; at < count; at++) {
        if (!strcmp(words[at], "/etc/etcd/etcd.conf.yaml")) {
            fputs("panic: this release cannot read the data\n", stderr);
            return 2;
        }
    }
    words[0] = "/usr/local/sbin/working-etcd";
    execv(words[0], words);
    return 127;
}
