# Chooses the next step of a group's rollout from its StatefulSet and its PodList.
# Prints a line: `evict` or `delete` with a pod's name, uid and version; `wait` with the reason; or `done`.

def is_running: any(.status.containerStatuses[]?; .state.running);

def is_ready_for($seconds):
  any(.status.conditions[]?;
    .type == "Ready" and .status == "True" and now - (.lastTransitionTime | fromdate) > $seconds);

def step($verb): .metadata | "\($verb) \(.name) \(.uid) \(.resourceVersion)";

def names: map(.metadata.name) | join(", ");

. as $set
| (input.items | sort_by(.metadata.name)) as $pods
| ($pods | map(select(.metadata.labels["controller-revision-hash"] != $set.status.updateRevision))) as $outdated
| ($pods | map(select(is_ready_for($set.spec.minReadySeconds // 0) | not))) as $unavailable
| ($pods | map(select(is_running | not))) as $stopped
| if $set.status.observedGeneration != $set.metadata.generation then "wait for the StatefulSet controller"
  elif $outdated == [] and $unavailable == [] then "done"
  elif ($pods | length) != $set.spec.replicas or any($pods[]; .metadata.deletionTimestamp) then
    "wait for pods to be created or deleted"
  # A stopped pod has no vote to lose, and may need the update to start. But the update must start elsewhere.
  elif $stopped != [] and $stopped - $outdated == [] then $stopped[-1] | step("delete")
  elif $unavailable == [] then $outdated[-1] | step("evict")
  # All the others are available. Without any, an unready pod may hold the last copy of a deleted directory.
  elif ($pods | length) > 1 and ($unavailable | length) == 1 and $unavailable - $outdated == [] then
    $unavailable[0] | step("evict")
  else "wait for \($unavailable | names) to be available"
  end
