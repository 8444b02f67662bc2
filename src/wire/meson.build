core_sources += files('frame_body.c', 'evict_message.c', 'feed_message.c', 'forward.c', 'frame.c', 'integrity.c', 'meta_command.c', 'report.c', 'status_record.c')
