impl Service {
    /// Pays.
    #[must_use]
    pub async fn pay(
        &self,
        order: Order,
        mut tries: u32,
        unused: u8,
        _4: Permit,
    ) -> Result<u64, Failure> {
        #![allow(clippy::unused_async)]
        let __lock_name = ::lock_runtime::__private::concat!(
            ::lock_runtime::__private::module_path!(), "::", "pay"
        );
        {
            use ::lock_runtime::__private::arguments as __lock_arguments;
            let () = __lock_arguments::key;
            let () = __lock_arguments::ttl;
        }
        let __lock_keys = [
            ::lock_runtime::__private::IntoKey::into_key(
                ::lock_runtime::__private::format!("order:{0}", order.r#id),
            ),
        ];
        let __lock_request = ::lock_runtime::__private::request(__lock_name, __lock_keys)
            .ttl(::lock_runtime::__private::Duration::from_millis(8000u64))
            .without_on_cancel(false);
        let mut __lock_guard = ::lock_runtime::__private::Guard::new(__lock_request);
        if let ::lock_runtime::__private::Err(__lock_error) = __lock_guard
            .acquire()
            .await
        {
            return <Result<
                u64,
                Failure,
            > as ::lock_runtime::fallback::FromLockError>::from_lock_error(__lock_error);
        }
        let __lock_outcome = ::lock_runtime::__private::KeptUntilReleased({
            #[allow(unused_assignments)]
            let __lock_body = ::lock_runtime::__private::pin!(
                async move { if let ::lock_runtime::__private::Some(__lock_value) =
                ::lock_runtime::__private::None:: < Result < u64, Failure > > { return
                __lock_value; } #[allow(clippy::used_underscore_binding)] let _ = & _4;
                let _ = & unused; let _ = & tries; let _ = & order; { tries += 1;
                Ok(order.total) } }
            );
            __lock_guard.run(__lock_body).await
        });
        __lock_guard.finish(__lock_outcome.0.is_ok()).await;
        return match __lock_outcome.0 {
            ::lock_runtime::__private::Ok(__lock_value) => __lock_value,
            ::lock_runtime::__private::Err(__lock_error) => {
                <Result<
                    u64,
                    Failure,
                > as ::lock_runtime::fallback::FromLockError>::from_lock_error(
                    __lock_error,
                )
            }
        };
    }
}
