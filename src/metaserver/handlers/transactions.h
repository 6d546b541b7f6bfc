// Handlers for cross-partition transactions. See meta/transaction.h for the protocol.
#pragma once

#include "metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void GetRecords(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void PrepareTransaction(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void CommitTransaction(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void FinishTransaction(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void ResolveTransaction(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void ForgetTransaction(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void ListTransactions(const MetaTarget& target, std::string_view request, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
