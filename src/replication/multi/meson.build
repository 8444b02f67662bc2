# What travels between the sites of a multi-master shard.
core_sources += files('causal.c', 'spans.c', 'checkpoint.c', 'send.c', 'settled.c', 'stamp.c', 'status.c', 'receive.c', 'message.c')
