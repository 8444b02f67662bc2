core_sources += files(
    'admit.c',
    'closing.c',
    'failover.c',
    'force.c',
    'functions.c',
    'hearing.c',
    'keyspace.c',
    'reconcile.c',
    'retire.c',
    'rollback.c',
    'sites.c',
    'steward.c',
)
