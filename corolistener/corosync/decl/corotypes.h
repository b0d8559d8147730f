/* Declarations that all corosync libraries share. The build reads this file before each of the other headers. */

#define CS_DISPATCH_ONE_NONBLOCKING ...

typedef int... cs_error_t;
typedef int... cs_dispatch_flags_t;
