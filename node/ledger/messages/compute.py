"""Messages of the contracts for leases, tasks and training jobs."""

from collections.abc import Mapping

from node.ledger.messages.data import NOT_USABLE

COMPUTE_MESSAGES: Mapping[str, Mapping[str, Mapping[str, str]]] = {
    "resources": {
        "not-member": {"Only members lend and borrow.": "Only members can offer or lease resources."},
        "bad-offer": {
            "Offer whole numbers, and for one lease no more than in total.": (
                "Amounts must be non-negative integers, and the limit per lease must not exceed the total."
            ),
            "A lease lasts up to a year, and hours are minutes of the day.": (
                "The longest lease must be positive and at most one year, and hours must be between 00:00 and 23:59."
            ),
        },
        "bad-amount": {
            "Ask for whole numbers, and for more than nothing.": (
                "Amounts must be non-negative integers, and at least one must be above zero."
            )
        },
        "bad-length": {
            "Ask for a time of up to a year.": "The duration must be positive and at most one year.",
            "The provider no longer lends for so long; ask for less.": (
                "The provider no longer offers leases of this length. Request a shorter one."
            ),
        },
        "too-many": {
            "At most {n} of your applications wait at a time; release one first.": (
                "You already have {n} pending lease applications, which is the limit. Release one first."
            )
        },
        "not-holder": {"Only the holder renews a lease.": "Only the holder of a lease can renew it."},
        "not-party": {
            "Only the holder and the provider end a lease.": "Only the holder or the provider of a lease can end it."
        },
        "wrong-state": {
            "The lease has not begun or has ended; apply for a new one.": (
                "The lease is not active. To get a new one, run: lepton resource lease"
            )
        },
        "unknown-lease": {
            "No lease has this id, or it has been released.": (
                "No such lease; released leases are deleted. To list leases, run: lepton resource list"
            )
        },
    },
    "tasks": {
        "not-usable": NOT_USABLE,
        "unknown-task": {
            "No task has this id; list the tasks to see theirs.": "No such task. To list tasks, run: lepton task list"
        },
        "no-basis": {
            "The data set is another's: name the grant that lets you compute on it.": (
                "The data set belongs to another member. You need a grant to compute on it."
            )
        },
        "purpose-outside": {
            "It was granted for another purpose: {purpose}.": "The grant is for another purpose, '{purpose}'."
        },
        "bad-needs": {
            "An item needs at least one core, and no storage.": (
                "Each item must request at least one core, and cannot request storage."
            )
        },
        "bad-time": {
            "A task begins within a year, and runs for a year at most.": (
                "start_within and run_at_most must be positive and at most one year."
            )
        },
        "bad-data": {
            "A task on data has one item for each data set, and each data set once.": (
                "A task that runs on data sets must list each one once and have one item per data set."
            )
        },
        "not-owner": {
            "Only the task's owner judges its results and stops it.": (
                "Only the task's owner can verify its results or stop it."
            )
        },
        "not-member": {"Only a member proposes a task.": ("Only active members can run tasks.")},
        "unknown-data": {
            "No data set of this name is registered; list the data sets.": (
                "The task names a data set that is not registered. To list data sets, run: lepton data list"
            )
        },
        "too-many": {
            "You have {n} tasks already; wait until one ends, or stop one.": (
                "You already have {n} active tasks, which is the limit. Wait until one ends, or stop one."
            )
        },
        "ended": {"The task has ended already.": ("The task has already ended.")},
    },
    "training": {
        "not-usable": NOT_USABLE,
        "bad-reason": {
            "give the reason in at most {n} printable characters": (
                "The reason must be one line of at most {n} characters."
            )
        },
        "unknown-job": {
            "no job has this id; list the jobs to see theirs": "No such job. To list jobs, run: lepton job list"
        },
        "no-basis": {
            "the data set is another's: name the grant that lets you train on it": (
                "The data set belongs to another member. You need a grant to train on it."
            )
        },
        "purpose-outside": {
            "It was granted for the purpose {granted}, and the job is for another: {purpose}.": (
                "Access was granted for the purpose '{granted}', but the job's purpose is '{purpose}'."
            )
        },
        "bad-purpose": {
            "say what the model is for in 1 to {n} characters": (
                "The job's purpose must be one line of 1 to {n} characters."
            )
        },
        "bad-patience": {
            "wait 1 to {n} training rounds for a better model": (
                "The early stopping patience must be between 1 and {n} rounds."
            )
        },
        "bad-rounds": {"ask for 1 to {n} training rounds": "The number of rounds must be between 1 and {n}."},
        "bad-minimum": {
            "the minimum is between 1 and the number of participants": (
                "The minimum number of contributors must be between 1 and the number of participants."
            )
        },
        "bad-cap": {
            "the weight cap is at least 1000, which weighs all alike": (
                "The weight cap is out of range. The minimum, 1000 per mille, weights all participants equally."
            )
        },
        "already": {
            "you have approved this job; it starts when all participants have": (
                "You have already approved this job. It starts once all participants have approved it."
            )
        },
        "not-participant": {
            "the job's terms do not name you as a participant": "You are not a participant in this job."
        },
        "not-proposer": {
            "only {org}, who proposed the job, withdraws it": "Only the proposer, {org}, can withdraw this job.",
            "only the member that proposed the job stops it": "Only the member that proposed the job can stop it.",
        },
        "wrong-state": {
            "the job is {state} and takes no more answers": (
                "The job is {state} and can no longer be approved or refused."
            )
        },
        "left-out": {"you take no part in this job any more": "You are no longer a participant in this job."},
        "not-member": {
            "every participant must be a member of the network": (
                "A participant is not a member of this network. To list the members, run: lepton network members"
            ),
            "only a member proposes a job": ("Only active members can propose jobs."),
        },
        "unknown-data": {
            "no such version of this data set is registered; list the data sets": (
                "This version of the data set is not registered. To list data sets, run: lepton data list"
            )
        },
    },
}
