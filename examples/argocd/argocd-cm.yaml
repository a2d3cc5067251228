# Health checks for AutoMQCluster, AutoMQTopic, AutoMQUser and AutoMQLink (docs/deploy/integrations.md). Merge them into argocd-cm:
#
#   kubectl -n argocd patch configmap argocd-cm --patch-file examples/argocd/argocd-cm.yaml
#
# The scripts need none of Lua's optional libraries.
data:
  resource.customizations.health.automq.io_AutoMQCluster: |
    local conditions = {}
    for _, each in ipairs((obj.status or {}).conditions or {}) do
      if each.observedGeneration == obj.metadata.generation then
        conditions[each.type] = each
      end
    end
    local function holds(name)
      return conditions[name] ~= nil and conditions[name].status == "True"
    end
    local function health(status, condition)
      return {status = status, message = condition.reason .. ": " .. (condition.message or "")}
    end

    if holds("ReconciliationFailed") then
      return health("Degraded", conditions.ReconciliationFailed)
    end
    local ready = conditions.Ready
    if ready == nil then
      return {status = "Progressing", message = "Waiting for the operator"}
    end
    if holds("ReconciliationPaused") then
      -- Without spec.paused, another cluster uses the same bucket and prefix.
      return health(obj.spec.paused and "Suspended" or "Degraded", conditions.ReconciliationPaused)
    end

    for _, name in ipairs({"ClusterIdMismatch", "FencingPending", "WALUnavailable"}) do
      if holds(name) then
        return health("Degraded", conditions[name])
      end
    end
    if holds("ConfigNotApplied") and conditions.ConfigNotApplied.reason ~= "AfterRollout" then
      return health("Degraded", conditions.ConfigNotApplied)
    end

    if not holds("Ready") then
      -- These reasons also occur during a normal start, while a node, a volume or a certificate is provisioned.
      local starting = {
        BrokersDown = true, NoBrokerAnswers = true, BrokerNotReady = true, PodInitializing = true,
        Unschedulable = true, Provisioning = true, FailedMount = true, PartitionsUnserved = true,
      }
      return health(starting[ready.reason] and "Progressing" or "Degraded", ready)
    end
    if holds("Degraded") then
      -- A recovery, or a write that the operator retries: one conflict must not fail a sync.
      return health("Progressing", conditions.Degraded)
    end
    if holds("RolloutHalted") then
      local planned = {OutsideWindow = true, BrokerPaused = true}
      return health(planned[conditions.RolloutHalted.reason] and "Suspended" or "Progressing", conditions.RolloutHalted)
    end
    if holds("Progressing") then
      return health("Progressing", conditions.Progressing)
    end
    return health("Healthy", ready)

  resource.customizations.health.automq.io_AutoMQTopic: |
    local waiting = {NoCluster = "Progressing", NoBrokerAnswers = "Progressing", Making = "Progressing", Linked = "Progressing", Paused = "Suspended"}
    for _, each in ipairs((obj.status or {}).conditions or {}) do
      if each.type == "Ready" and each.observedGeneration == obj.metadata.generation then
        local status = each.status == "True" and "Healthy" or waiting[each.reason] or "Degraded"
        return {status = status, message = each.reason .. ": " .. (each.message or "")}
      end
    end
    return {status = "Progressing", message = "Waiting for the operator"}

  resource.customizations.health.automq.io_AutoMQUser: |
    local waiting = {NoCluster = "Progressing", NoBrokerAnswers = "Progressing", SecretMissing = "Progressing", Paused = "Suspended"}
    for _, each in ipairs((obj.status or {}).conditions or {}) do
      if each.type == "Ready" and each.observedGeneration == obj.metadata.generation then
        local status = each.status == "True" and "Healthy" or waiting[each.reason] or "Degraded"
        return {status = status, message = each.reason .. ": " .. (each.message or "")}
      end
    end
    return {status = "Progressing", message = "Waiting for the operator"}

  resource.customizations.health.automq.io_AutoMQLink: |
    local waiting = {
      NoCluster = "Progressing", NoBrokerAnswers = "Progressing", SecretMissing = "Progressing", LoginPending = "Progressing",
      Making = "Progressing", Paused = "Suspended",
    }
    for _, each in ipairs((obj.status or {}).conditions or {}) do
      if each.type == "Ready" and each.observedGeneration == obj.metadata.generation then
        local status = each.status == "True" and "Healthy" or waiting[each.reason] or "Degraded"
        return {status = status, message = each.reason .. ": " .. (each.message or "")}
      end
    end
    return {status = "Progressing", message = "Waiting for the operator"}
