/* The extra gateways listen in a folder beside the first one's socket. Clients' backends and their parallel
 * workers spread evenly over all.
 */

#include "sockets.h"

#include <dirent.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "servers.h"

#include "access/parallel.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "storage/procnumber.h"

static pgsocket try_to_connect(const char *path) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    strlcpy(address.sun_path, path, sizeof address.sun_path);
    pgsocket connected = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connected < 0) return PGINVALID_SOCKET;
    if (connect(connected, (struct sockaddr *)&address, sizeof address) == 0) {
        ReserveExternalFD();
        return connected;
    }
    int cause = errno;
    close(connected);
    errno = cause;
    return PGINVALID_SOCKET;
}

pgsocket sockets_connect(const char *path) {
    pgsocket connected = try_to_connect(path);
    if (connected == PGINVALID_SOCKET)
        ereport(FATAL, errcode(ERRCODE_CONNECTION_FAILURE), errmsg("the server cannot reach its OuroDB node: %m"));
    return connected;
}

static int is_socket(const struct dirent *entry) { return entry->d_name[0] != '.'; }

pgsocket sockets_connect_extra(const char *first_path) {
    if (MyBackendType != B_BACKEND && !IsParallelWorker()) return PGINVALID_SOCKET;
    char folder[MAXPGPATH], path[2 * MAXPGPATH] = "";
    snprintf(folder, sizeof folder, "%s.d", first_path);
    struct dirent **entries;
    int count = scandir(folder, &entries, is_socket, NULL);
    if (count < 0) return PGINVALID_SOCKET;
    /* The processes of one plan take successive gateways. */
    int number = IsParallelWorker() ? ParallelLeaderProcNumber + 1 + ParallelWorkerNumber : MyProcNumber;
    for (int i = 0; i < count; i++) {
        if (i + 1 == number % (count + 1)) snprintf(path, sizeof path, "%s/%s", folder, entries[i]->d_name);
        free(entries[i]);
    }
    free(entries);
    return path[0] ? try_to_connect(path) : PGINVALID_SOCKET;
}
