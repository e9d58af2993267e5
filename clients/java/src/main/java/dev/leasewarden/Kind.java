package dev.leasewarden;

import java.net.http.HttpRequest;
import java.util.Locale;

/** The kind of work. After a request to stop, the server may give the lock of a service to another replica, but waits for the other kinds. */
enum Kind {
    SERVICE, JOB, LOCK;

    /** An older server ignores a header, but would refuse a field. */
    HttpRequest.Builder announce(HttpRequest.Builder request) {
        return this == SERVICE ? request : request.header("Leasewarden-Kind", name().toLowerCase(Locale.ROOT));
    }
}
