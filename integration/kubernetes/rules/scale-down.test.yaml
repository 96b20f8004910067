# The condition that docs/guides/kubernetes.md gives for scaling down, while the fourth store leaves.
tests:
  - interval: 1m
    input_series:
      - {series: 'farview_store_shard_members{pod="store-0"}', values: 4 4 3 3 3}
      - {series: 'farview_store_shard_members{pod="store-1"}', values: 4 4 4 3 3}
      - {series: 'farview_store_shard_members{pod="store-2"}', values: 4 4 4 3 3}
      - {series: 'farview_store_shard_members{pod="store-3"}', values: 4 4 4 stale}
      - {series: 'farview_store_shard_slots_announced{pod="store-0"}', values: 64 64 64 86 86}
      - {series: 'farview_store_shard_slots_announced{pod="store-1"}', values: 64 64 64 64 85}
      - {series: 'farview_store_shard_slots_announced{pod="store-2"}', values: 64 64 64 85 85}
      - {series: 'farview_store_shard_slots_announced{pod="store-3"}', values: 64 64 64 stale}
    promql_expr_test:
      - expr: &done sum(farview_store_shard_slots_announced and farview_store_shard_members == 3) == 256
        eval_time: 4m
        exp_samples: [{labels: '{}', value: 256}]
      - {expr: *done, eval_time: 0m}
      - {expr: *done, eval_time: 1m}
      - {expr: *done, eval_time: 2m}
      - {expr: *done, eval_time: 3m}
